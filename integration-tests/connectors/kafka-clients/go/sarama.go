package main

import (
	"context"
	"strconv"
	"sync"

	"github.com/IBM/sarama"
)

func withSarama(server, topic string) {
	servers := []string{server}
	producer := must(sarama.NewSyncProducer(servers, settings()))
	var messages []*sarama.ProducerMessage
	for number := range 500 {
		value := sarama.StringEncoder(strconv.Itoa(number))
		messages = append(messages, &sarama.ProducerMessage{Topic: topic, Value: value, Partition: int32(number % 4)})
	}
	check(producer.SendMessages(messages))
	check(producer.Close())
	group, reader := must(sarama.NewConsumerGroup(servers, topic, settings())), &reader{}
	reader.partitions.Add(4)
	check(group.Consume(context.Background(), []string{topic}, reader))
	check(group.Close())

	config := settings()
	config.Producer.Transaction.ID, config.Producer.Idempotent = topic, true
	config.Producer.RequiredAcks, config.Net.MaxOpenRequests = sarama.WaitForAll, 1
	producer = must(sarama.NewSyncProducer(servers, config))
	for index, end := range []func() error{producer.AbortTxn, producer.CommitTxn} {
		check(producer.BeginTxn())
		check(producer.SendMessages([]*sarama.ProducerMessage{{Topic: topic, Value: sarama.StringEncoder(outcomes[index])}}))
		check(producer.AddOffsetsToTxn(map[string][]*sarama.PartitionOffsetMetadata{topic: {{Offset: 7}}}, topic+"-"+outcomes[index]))
		check(end())
	}

	admin, created := must(sarama.NewClusterAdmin(servers, settings())), topic+".new"
	check(admin.CreateTopic(created, &sarama.TopicDetail{NumPartitions: 2, ReplicationFactor: 1}, false))
	await(func() bool { return must(admin.ListTopics())[created].NumPartitions == 2 })
	check(admin.DeleteTopic(created))
}

func settings() *sarama.Config {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	return config
}

type reader struct{ partitions sync.WaitGroup }

func (*reader) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*reader) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (r *reader) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for range 125 {
		message := <-claim.Messages()
		checkRecord(message.Value, message.Partition, message.Offset)
		session.MarkMessage(message, "")
	}
	// The session ends when its first claim returns.
	r.partitions.Done()
	r.partitions.Wait()
	return nil
}
