// Runs the jobs of tests/streams/serializers.rs with Confluent's client for Go.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	registry "github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/rest"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type Job struct {
	Action, Kind, Mode, Topic, Subject string
	Value                              json.RawMessage
	Body                               []byte
}

type Price struct {
	Cents int32 `json:"cents" avro:"cents"`
}

type Order struct {
	City  string `json:"city" avro:"city"`
	Price Price  `json:"price" avro:"price"`
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func newMessage(name string) proto.Message {
	var set descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(must(os.ReadFile("target/shop.pb")), &set))
	types := dynamicpb.NewTypes(must(protodesc.NewFiles(&set)))
	return must(types.FindMessageByName(protoreflect.FullName(name))).New().Interface()
}

func write(client registry.Client, job Job) any {
	config := *serde.NewSerializerConfig()
	config.AutoRegisterSchemas, config.UseLatestVersion = job.Mode == "register", job.Mode == "latest"
	var order Order
	check(json.Unmarshal(job.Value, &order))
	switch job.Kind {
	case "avro":
		config := avrov2.SerializerConfig{SerializerConfig: config}
		job.Body = must(must(avrov2.NewSerializer(client, serde.ValueSerde, &config)).Serialize(job.Topic, &order))
	case "json":
		config := jsonschema.SerializerConfig{SerializerConfig: config, EnableValidation: true}
		job.Body = must(must(jsonschema.NewSerializer(client, serde.ValueSerde, &config)).Serialize(job.Topic, &order))
	default:
		config, message := protobuf.SerializerConfig{SerializerConfig: config}, newMessage(job.Kind)
		check(protojson.Unmarshal(job.Value, message))
		job.Body = must(must(protobuf.NewSerializer(client, serde.ValueSerde, &config)).Serialize(job.Topic, message))
	}
	read(client, job)
	return job.Body
}

func read(client registry.Client, job Job) any {
	var order Order
	switch job.Kind {
	case "avro":
		config := avrov2.NewDeserializerConfig()
		check(must(avrov2.NewDeserializer(client, serde.ValueSerde, config)).DeserializeInto(job.Topic, job.Body, &order))
	case "json":
		config := jsonschema.NewDeserializerConfig()
		config.EnableValidation = true
		check(must(jsonschema.NewDeserializer(client, serde.ValueSerde, config)).DeserializeInto(job.Topic, job.Body, &order))
	default:
		reader := must(protobuf.NewDeserializer(client, serde.ValueSerde, protobuf.NewDeserializerConfig()))
		reader.MessageFactory = func(_, name string) (any, error) { return newMessage(name), nil }
		message := must(reader.Deserialize(job.Topic, job.Body)).(proto.Message)
		return json.RawMessage(must(protojson.MarshalOptions{UseProtoNames: true}.Marshal(message)))
	}
	return order
}

func administer(client registry.Client, job Job) any {
	subject, properties := job.Subject, map[string]string{"major": "1"}
	first := registry.SchemaInfo{Schema: `"int"`, Metadata: &registry.Metadata{Properties: properties}}
	must(client.Register(subject, first, false))
	must(client.Register(subject, registry.SchemaInfo{Schema: `"long"`}, false))
	must(client.UpdateConfig(subject, registry.ServerConfig{CompatibilityUpdate: registry.None}))
	must(client.UpdateCompatibility(subject, registry.Full))
	check(client.ClearCaches())
	global, own := must(client.GetDefaultCompatibility()), must(client.GetCompatibility(subject))
	return []any{
		must(client.GetAllSubjects()),
		must(client.GetAllVersions(subject)),
		must(client.GetVersion(subject, first, false)),
		must(client.GetLatestSchemaMetadata(subject)).Version,
		must(client.GetLatestWithMetadata(subject, properties, false)).Version,
		global.String(),
		own.String(),
		must(client.TestSubjectCompatibility(subject, registry.SchemaInfo{Schema: `"double"`})),
		must(client.DeleteSubjectVersion(subject, 2, false)),
		must(client.DeleteSubject(subject, false)),
		must(client.DeleteSubject(subject, true)),
	}
}

func run(job Job) (answer any) {
	defer func() {
		var refusal *rest.Error
		if err, _ := recover().(error); errors.As(err, &refusal) {
			answer = map[string]any{"error": refusal.Code}
		} else if err != nil {
			answer = map[string]any{"error": err.Error()}
		}
	}()
	user, password, _ := strings.Cut(os.Args[2], ":")
	client := must(registry.NewClient(registry.NewConfigWithBasicAuthentication(os.Args[1], user, password)))
	actions := map[string]func(registry.Client, Job) any{"write": write, "read": read, "administer": administer}
	return actions[job.Action](client, job)
}

func main() {
	var jobs []Job
	check(json.Unmarshal([]byte(os.Args[3]), &jobs))
	for _, job := range jobs {
		fmt.Println(string(must(json.Marshal(run(job)))))
	}
}
