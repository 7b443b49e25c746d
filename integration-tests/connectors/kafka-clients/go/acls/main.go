// Manages ACLs with sarama in the requests that Terraform's provider Mongey/kafka sends: version 1,
// a listing for each type of resource, and a deletion with each field set. The argument is SERVER.
package main

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

var resourceTypes = []sarama.AclResourceType{
	sarama.AclResourceTopic, sarama.AclResourceGroup, sarama.AclResourceCluster,
	sarama.AclResourceTransactionalID, sarama.AclResourceDelegationToken,
}

func main() {
	config := sarama.NewConfig()
	config.Net.SASL.Enable, config.Net.SASL.User, config.Net.SASL.Password = true, "root", "secret"
	broker := must(must(sarama.NewClient([]string{os.Args[1]}, config)).Controller())

	const literal, prefixed = sarama.AclPatternLiteral, sarama.AclPatternPrefixed
	const topic, allow, deny = sarama.AclResourceTopic, sarama.AclPermissionAllow, sarama.AclPermissionDeny
	acls := []sarama.AclCreation{
		acl(topic, "shop.orders", literal, "*", sarama.AclOperationRead, allow),
		acl(topic, "shop.orders", literal, "*", sarama.AclOperationAlter, allow),
		acl(topic, "shop.orders", literal, "*", sarama.AclOperationAlterConfigs, allow),
		acl(topic, "shop.orders", literal, "10.0.0.7", sarama.AclOperationRead, allow),
		acl(topic, "shop.orders", prefixed, "*", sarama.AclOperationDescribeConfigs, allow),
		acl(topic, "shop.", prefixed, "*", sarama.AclOperationRead, deny),
		acl(topic, "*", literal, "*", sarama.AclOperationAll, allow),
		acl(sarama.AclResourceGroup, "my group", literal, "*", sarama.AclOperationRead, allow),
		acl(sarama.AclResourceTransactionalID, "shop-", prefixed, "*", sarama.AclOperationWrite, allow),
		acl(sarama.AclResourceCluster, "kafka-cluster", literal, "*", sarama.AclOperationIdempotentWrite, allow),
	}

	var writers sync.WaitGroup
	for _, creation := range acls {
		writers.Go(func() {
			request := sarama.CreateAclsRequest{Version: 1, AclCreations: []*sarama.AclCreation{&creation}}
			check(must(broker.CreateAcls(&request)).AclCreationResponses[0].Err)
		})
	}
	writers.Wait()

	for index, deleted := range acls {
		awaitListing(broker, acls[index:])
		filter := sarama.AclFilter{
			ResourceType: deleted.ResourceType, ResourceName: &deleted.ResourceName,
			ResourcePatternTypeFilter: deleted.ResourcePatternType, Principal: &deleted.Principal,
			Host: &deleted.Host, Operation: deleted.Operation, PermissionType: deleted.PermissionType,
		}
		request := sarama.DeleteAclsRequest{Version: 1, Filters: []*sarama.AclFilter{&filter}}
		result := must(broker.DeleteAcls(&request)).FilterResponses[0]
		check(result.Err)
		if len(result.MatchingAcls) != 1 {
			panic(fmt.Sprint(deleted, " matches ", len(result.MatchingAcls), " ACLs"))
		}
	}
	awaitListing(broker, nil)
	fmt.Println("ok")
}

func acl(kind sarama.AclResourceType, name string, pattern sarama.AclResourcePatternType, host string,
	operation sarama.AclOperation, permission sarama.AclPermissionType) sarama.AclCreation {
	return sarama.AclCreation{
		ResourceType: kind, ResourceName: name, ResourcePatternType: pattern,
		Principal: "User:ann", Host: host, Operation: operation, PermissionType: permission,
	}
}

// Kafka shows a change only some time after its response.
func awaitListing(broker *sarama.Broker, expected []sarama.AclCreation) {
	for attempt := 0; ; attempt++ {
		found := list(broker)
		isMissing := func(wanted sarama.AclCreation) bool { return !slices.Contains(found, wanted) }
		if len(found) == len(expected) && !slices.ContainsFunc(expected, isMissing) {
			return
		}
		if attempt == 50 {
			panic(fmt.Sprint("the listing has ", found, " instead of ", expected))
		}
		time.Sleep(200 * time.Millisecond)
	}
}

func list(broker *sarama.Broker) (found []sarama.AclCreation) {
	for _, kind := range resourceTypes {
		filter := sarama.AclFilter{
			ResourceType: kind, ResourcePatternTypeFilter: sarama.AclPatternAny,
			Operation: sarama.AclOperationAny, PermissionType: sarama.AclPermissionAny,
		}
		response := must(broker.DescribeAcls(&sarama.DescribeAclsRequest{Version: 1, AclFilter: filter}))
		check(response.Err)
		for _, resource := range response.ResourceAcls {
			for _, entry := range resource.Acls {
				found = append(found, sarama.AclCreation{Resource: resource.Resource, Acl: *entry})
			}
		}
	}
	return found
}

func check(code sarama.KError) {
	if code != sarama.ErrNoError {
		panic(code)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
