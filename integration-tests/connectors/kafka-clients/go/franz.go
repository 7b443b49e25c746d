package main

import (
	"context"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func withFranz(server, topic string) {
	ctx := context.Background()
	options := func(more ...kgo.Opt) []kgo.Opt {
		return append(more, kgo.SeedBrokers(server), kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	client := must(kgo.NewClient(options(kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic))...))
	var records []*kgo.Record
	for number := range 500 {
		records = append(records, &kgo.Record{Value: []byte(strconv.Itoa(number)), Partition: int32(number % 4)})
	}
	check(client.ProduceSync(ctx, records...).FirstErr())
	for range 500 {
		record := next(client)
		checkRecord(record.Value, record.Partition, record.Offset)
	}
	check(client.CommitUncommittedOffsets(ctx))
	client.Close()

	for _, outcome := range outcomes {
		// A session commits the offsets of the records that it has returned.
		group := kgo.ConsumerGroup(topic + "-" + outcome)
		session := must(kgo.NewGroupTransactSession(options(kgo.TransactionalID(topic), group, kgo.ConsumeTopics(topic))...))
		check(session.Begin())
		for record := next(session.Client()); record.Partition != 0 || record.Offset != 6; {
			record = next(session.Client())
		}
		check(session.ProduceSync(ctx, kgo.StringRecord(outcome)).FirstErr())
		must(session.End(ctx, outcome == "committed"))
		session.Close()
	}

	admin, created := kadm.NewClient(must(kgo.NewClient(options()...))), topic+".new"
	must(admin.CreateTopic(ctx, 2, 1, nil, created))
	await(func() bool { return len(must(admin.ListTopics(ctx))[created].Partitions) == 2 })
	must(admin.DeleteTopic(ctx, created))
	await(func() bool {
		lag := must(admin.Lag(ctx, topic))[topic]
		check(lag.Error())
		return lag.Lag[topic][3].Commit.At == 125 && lag.Lag[topic][3].Lag == 0
	})
}

func next(client *kgo.Client) *kgo.Record {
	for {
		fetches := client.PollRecords(context.Background(), 1)
		check(fetches.Err())
		if !fetches.Empty() {
			return fetches.Records()[0]
		}
	}
}
