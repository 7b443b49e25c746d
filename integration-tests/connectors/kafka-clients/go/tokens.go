package main

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
)

// withTokens does the same as WithTokens.java with franz-go. The topic has the name of the provider's client.
func withTokens(server, topic, endpoint, secret string) {
	fetchToken := func(context.Context) (oauth.Auth, error) {
		form := url.Values{"grant_type": {"client_credentials"}, "client_id": {topic}, "client_secret": {secret}}
		response := must(http.PostForm(endpoint, form))
		defer response.Body.Close()
		var answer struct {
			Token string `json:"access_token"`
		}
		err := json.NewDecoder(response.Body).Decode(&answer)
		return oauth.Auth{Token: answer.Token}, err
	}
	client := must(kgo.NewClient(kgo.SeedBrokers(server), kgo.SASL(oauth.Oauth(fetchToken)),
		kgo.DefaultProduceTopic(topic), kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic)))
	defer client.Close()

	for number := range 24 {
		value := strconv.Itoa(number)
		check(client.ProduceSync(context.Background(), kgo.KeyStringRecord("key", value)).FirstErr())
		if record := next(client); string(record.Value) != value {
			panic("record " + value + " is " + string(record.Value))
		}
		time.Sleep(500 * time.Millisecond)
	}
}
