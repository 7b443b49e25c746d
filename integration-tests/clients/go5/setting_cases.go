// FerroMQ's own settings of topics and groups: broadcasting, deduplication, lanes and recorded deliveries.
package main

import (
	"bytes"
	"context"
	"encoding/csv"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
)

var settingCases = []testCase{
	{"broadcast", broadcast},
	{"dedup-key", dedupKey},
	{"dedup-retry", dedupRetry},
	{"lane-share", laneShare},
	{"lane-fifo", laneFifo},
	{"lane-fallback", laneFallback},
	{"recorded-deliveries", recordedDeliveries},
}

func broadcast(s *stage) {
	ferromq("group update %s --model broadcasting", s.group)
	producer := s.producer()
	s.send(producer, "before", 8)
	earlyPush, _ := s.push(rmq.SUB_ALL, failing("early3", 1))
	earlySimple := s.simple()
	early := s.send(producer, "early", 20)
	latePush, _ := s.push(rmq.SUB_ALL, success)
	lateSimple := s.simple()
	late := s.send(producer, "late", 20)

	takeExactly(slices.Concat(early, late), earlySimple)
	takeExactly(late, lateSimple)
	onceEach(slices.Concat(early, late, []string{"early3"}), earlyPush)
	onceEach(late, latePush)
}

func dedupKey(s *stage) {
	ferromq("topic update %s --dedup-window 10m --dedup-key KEYS", s.topic)
	producer := s.producer()
	first := send(producer, s.keyed("order-1"))
	// The producers take the queues in turn.
	for _, sender := range []rmq.Producer{producer, producer, s.producer()} {
		equal(first.MessageID, send(sender, s.keyed("order-1")).MessageID, "the id of a repetition")
	}
	send(producer, s.keyed("order-2"))
	takeExactly([]string{"order-1", "order-2"}, s.simple())
}

func dedupRetry(s *stage) {
	ferromq("topic update %s --dedup-window 10m", s.topic)
	consumer := s.simple()
	relay := newRelay(s.endpoints)
	s.stopAtEnd(relay.Close)
	s.endpoints = relay.Addr().String()
	producer := s.producer()
	// This client opens the connection for its sends with the first one.
	s.send(producer, "first", 1)
	take(consumer, 1)

	relay.mute()
	outcome := make(chan string, 1)
	producer.SendAsync(context.Background(), s.message("charge"), func(_ context.Context, receipts []*rmq.SendReceipt, err error) {
		if err != nil {
			outcome <- err.Error()
		} else {
			outcome <- receipts[0].MessageID
		}
	})
	stored := take(consumer, 1)[0]
	that(len(outcome) == 0, "the first response has arrived")
	relay.reset()
	equal(stored.GetMessageId(), <-outcome, "the id")
	nothingMore(consumer)
}

func laneShare(s *stage) {
	s.setShare(25)
	var canary *received
	s.inLane(func() { canary, _ = s.push(rmq.SUB_ALL, success) })
	main, _ := s.push(rmq.SUB_ALL, success)
	producer := s.producer()
	keys := numbered("order-", 40)
	for _, key := range slices.Repeat(keys, 2) {
		send(producer, s.keyed(key))
	}

	eventually(patienceSeconds, "all arrive", func() bool { return canary.count()+main.count() >= 80 })
	share := slices.Compact(sorted(texts(canary.all())))
	equal(11, len(share), "keys whose hash is in the share")
	onceEach(slices.Repeat(share, 2), canary)
	onceEach(slices.Repeat(without(keys, share), 2), main)
}

func laneFifo(s *stage) {
	s.setShare(100)
	var canary rmq.SimpleConsumer
	s.inLane(func() { canary = s.simple() })
	main, _ := s.push(rmq.SUB_ALL, success)
	producer := s.producer()
	s.sendInGroup(producer, "a", 4)
	held := receive(canary, 1, 5*time.Minute)
	equal([]string{"a0"}, texts(held), "the first message")

	s.setShare(0)
	s.sendInGroup(producer, "b", 4)
	onceEach(numbered("b", 4), main)
	ack(canary, held[0])
	eventually(patienceSeconds, "the rest", func() bool { return main.count() >= 7 })
	equal([]string{"b0", "b1", "b2", "b3", "a1", "a2", "a3"}, texts(main.all()), "the main lane")
	nothingMore(canary)
}

func laneFallback(s *stage) {
	s.setShare(100)
	var canary rmq.SimpleConsumer
	s.inLane(func() { canary = s.simple() })
	main, _ := s.push(rmq.SUB_ALL, success)
	producer := s.producer()
	sent := s.send(producer, "m", 20)
	waiting := without(sent, texts(take(canary, 5)))
	equal([]string{}, texts(main.all()), "the main lane beside a connected canary")

	must(canary.GracefulStop(), "the canary's stop")
	onceEach(waiting, main)
	onceEach(slices.Concat(waiting, s.send(producer, "after", 5)), main)
}

func recordedDeliveries(s *stage) {
	ferromq("topic update %s --record-deliveries", s.topic)
	key := s.topic + "-order"
	send(s.producer(), s.keyed(key))
	s.accessKey = s.user
	got, _ := s.push(rmq.SUB_ALL, failing(key, 1))
	onceEach([]string{key, key}, got)

	eventually(patienceSeconds, "a recorded acknowledgement", func() bool {
		return slices.Contains(columns(ferromq("message find -k %s", key), "outcome"), "acknowledged")
	})
	client := columns(ferromq("group members %s", s.group), "client")[0]
	that(strings.Contains(client, fmt.Sprintf("@%d@", os.Getpid())), "%s is another process", client)
	consumer := s.group + " " + client + " " + s.user
	equal([]string{consumer + " 1 returned", consumer + " 2 acknowledged"},
		columns(ferromq("message find -k %s", key), "group", "client", "user", "attempt", "outcome"), "deliveries")
}

func (s *stage) setShare(percent int) {
	ferromq("group lane update %s canary --share %d --for-user %s", s.group, percent, s.user)
}

// Starts a consumer as the user of the lane, and waits until the brokers know it.
func (s *stage) inLane(start func()) {
	usual := s.accessKey
	s.accessKey = s.user
	start()
	s.accessKey = usual
	eventually(patienceSeconds, "a member of the lane", func() bool {
		return slices.Contains(columns(ferromq("group lane list %s", s.group), "lane", "members"), "canary 1")
	})
}

func (s *stage) keyed(key string) *rmq.Message {
	message := s.message(key)
	message.SetKeys(key)
	return message
}

func takeExactly(expected []string, consumer rmq.SimpleConsumer) {
	equal(sorted(expected), sorted(texts(take(consumer, len(expected)))), "received")
	nothingMore(consumer)
}

func without(texts, others []string) []string {
	return slices.DeleteFunc(slices.Clone(texts), func(text string) bool { return slices.Contains(others, text) })
}

// Runs a command of FerroMQ and returns what it prints as CSV.
func ferromq(format string, args ...any) []byte {
	program, nameserver := os.Getenv("CARGO_BIN_EXE_ferromq"), os.Getenv("NAMESRV_ADDR")
	that(program != "" && nameserver != "", "CARGO_BIN_EXE_ferromq or NAMESRV_ADDR is not set")
	words := strings.Fields(fmt.Sprintf(format, args...))
	command := exec.Command(program, append(words, "--yes", "--output", "csv", "--namesrv", nameserver)...)
	var errors strings.Builder
	command.Stderr = &errors
	printed, err := command.Output()
	that(err == nil, "%s: %v %s", words, err, errors.String())
	return printed
}

// These columns of each row, joined by spaces.
func columns(printed []byte, names ...string) (joined []string) {
	rows, err := csv.NewReader(bytes.NewReader(printed)).ReadAll()
	must(err, "the output")
	for _, row := range rows[1:] {
		var values []string
		for _, name := range names {
			values = append(values, row[slices.Index(rows[0], name)])
		}
		joined = append(joined, strings.Join(values, " "))
	}
	return joined
}
