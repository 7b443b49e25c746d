package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type member struct {
	name      string
	options   map[string]string
	settings  []kgo.Opt
	commands  chan []string
	isLeaving atomic.Bool
}

// Hosts consumers of franz-go. ../groups/README.md describes the commands and the events.
func hostMembers(server string) {
	members := map[string]*member{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Fields(input.Text())
		name := words[0]
		switch words[1] {
		case "join":
			members[name] = newMember(server, words)
			go members[name].runInGroup(words[2])
		case "share":
			members[name] = newMember(server, words)
			go members[name].runInShareGroup(words[2])
		case "leave":
			members[name].isLeaving.Store(true)
		default:
			members[name].commands <- words[1:]
		}
	}
}

func newMember(server string, words []string) *member {
	m := &member{name: words[0], options: map[string]string{}, commands: make(chan []string, 1)}
	for _, option := range words[4:] {
		key, value, _ := strings.Cut(option, "=")
		m.options[key] = value
	}

	m.set(kgo.SeedBrokers(strings.Split(server, ",")...))
	m.set(kgo.ConsumeTopics(strings.Split(words[3], ",")...))
	if strings.HasPrefix(words[3], "^") {
		m.set(kgo.ConsumeRegex())
	}
	return m
}

func (m *member) set(settings ...kgo.Opt) {
	m.settings = append(m.settings, settings...)
}

func (m *member) say(event string, words ...string) {
	fmt.Println(m.name, event, strings.Join(words, " "))
}

// Returns a callback that reports its partitions.
func (m *member) reporter(event string) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		var words []string
		for topic, partitions := range topics {
			for _, partition := range partitions {
				words = append(words, fmt.Sprintf("%s:%d", topic, partition))
			}
		}
		m.say(event, words...)
	}
}

func (m *member) onRevoked(ctx context.Context, client *kgo.Client, topics map[string][]int32) {
	if m.options["target"] == "" {
		if err := client.CommitUncommittedOffsets(context.Background()); err != nil {
			fmt.Fprintln(os.Stderr, m.name, "cannot commit:", err)
		}
	}

	m.reporter("revoking")(ctx, client, topics)
	<-m.commands
}

func (m *member) runInGroup(group string) {
	m.set(kgo.ConsumerGroup(group))
	if m.options["classic"] == "" {
		m.set(kgo.ServerSideBalancer())
	}
	m.set(kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	m.set(kgo.OnPartitionsAssigned(m.reporter("assigned")), kgo.OnPartitionsRevoked(m.onRevoked))
	m.set(kgo.OnPartitionsLost(m.reporter("lost")))
	if m.options["assignor"] == "range" || m.options["classic"] == "range" {
		m.set(kgo.Balancers(kgo.RangeBalancer()))
	}
	if instance := m.options["instance"]; instance != "" {
		m.set(kgo.InstanceID(instance))
	}

	if target := m.options["target"]; target != "" {
		m.copyTo(target)
	} else {
		m.read()
	}
	m.say("left")
}

func (m *member) read() {
	m.set(kgo.BlockRebalanceOnPoll())
	client := must(kgo.NewClient(m.settings...))
	defer client.Close()

	for !m.isLeaving.Load() {
		for _, record := range m.poll(client) {
			m.say("record", fmt.Sprintf("%s:%d", record.Topic, record.Partition), string(record.Value))
		}
		client.AllowRebalance()
	}

	// The last heartbeat of franz-go 1.22 lacks the instance id, so Kafka refuses it.
	if instance := m.options["instance"]; instance != "" {
		client.LeaveGroup()
		request := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		request.Group = client.OptValue(kgo.ConsumerGroup).(string)
		request.MemberID, _ = client.GroupMetadata()
		request.MemberEpoch = -2
		request.InstanceID = &instance
		must(request.RequestWith(context.Background(), client))
	}
}

// Every third transaction is aborted, after which the session reads its records again.
func (m *member) copyTo(target string) {
	ctx := context.Background()
	m.set(kgo.TransactionalID(m.name), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	session := must(kgo.NewGroupTransactSession(m.settings...))
	defer session.Close()

	for transactions := 0; !m.isLeaving.Load(); {
		var copies []*kgo.Record
		for _, record := range m.poll(session.Client()) {
			copies = append(copies, &kgo.Record{Topic: target, Partition: record.Partition, Value: record.Value})
		}
		if len(copies) == 0 {
			continue
		}

		transactions++
		check(session.Begin())
		check(session.ProduceSync(ctx, copies...).FirstErr())
		must(session.End(ctx, transactions%3 != 0))
	}
}

// The client recovers from the errors that it reports here, so they are only logged.
func (m *member) poll(client *kgo.Client) []*kgo.Record {
	ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
	defer cancel()

	fetches := client.PollFetches(ctx)
	fetches.EachError(func(topic string, _ int32, err error) {
		if !errors.Is(err, context.DeadlineExceeded) {
			fmt.Fprintln(os.Stderr, m.name, "cannot poll", topic, err)
		}
	})
	return fetches.Records()
}

var statuses = map[string]kgo.AckStatus{
	"accept":  kgo.AckAccept,
	"release": kgo.AckRelease,
	"reject":  kgo.AckReject,
	"renew":   kgo.AckRenew,
}

// The names of the errors of acknowledgements, which the client reports in the background.
type ackErrors struct {
	lock  sync.Mutex
	names []string
}

func (e *ackErrors) add(_ *kgo.Client, results kgo.ShareAckResults) {
	e.lock.Lock()
	defer e.lock.Unlock()

	for _, result := range results {
		if known, isKnown := errors.AsType[*kerr.Error](result.Err); isKnown {
			e.names = append(e.names, known.Message)
		} else if result.Err != nil {
			e.names = append(e.names, result.Err.Error())
		}
	}
}

func (e *ackErrors) take() []string {
	e.lock.Lock()
	defer e.lock.Unlock()

	names := e.names
	e.names = nil
	return names
}

func (m *member) runInShareGroup(group string) {
	var failures ackErrors
	m.set(kgo.ShareGroup(group), kgo.ShareAckCallback(failures.add))
	if _, isExact := m.options["exact"]; isExact {
		m.set(kgo.ShareMaxRecords(1), kgo.ShareMaxRecordsStrict())
	}
	client := must(kgo.NewClient(m.settings...))

	var held []*kgo.Record
	for command := range m.commands {
		if command[0] == "poll" {
			held = m.poll(client)
			var words []string
			for _, record := range held {
				words = append(words, fmt.Sprintf("%s:%d:%d", record.Value, record.Offset, record.DeliveryCount()))
			}
			m.say("records", words...)
			continue
		}

		for index, outcome := range command[1:] {
			held[index].Ack(statuses[outcome])
		}
		check(client.FlushAcks(context.Background()))
		m.say("errors", failures.take()...)
	}
}
