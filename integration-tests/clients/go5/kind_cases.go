// Topics of special kinds: priorities and lite topics.
package main

import (
	"fmt"
	"slices"
	"strings"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
)

var kindCases = []testCase{
	{"priority", priority},
	{"lite", lite},
}

func priority(s *stage) {
	producer := s.producer()
	for _, level := range []int32{1, 0, 2} {
		message := s.message(fmt.Sprint("p", level))
		must(message.SetPriority(level), "a priority")
		send(producer, message)
	}
	consumer := s.simple()
	equal([]string{"p2", "p1", "p0"}, texts(take(consumer, 3)), "received")
	nothingMore(consumer)
}

// Sends the message of each label, which has the form `lite topic:body`.
func (s *stage) sendLite(producer rmq.Producer, labels ...string) {
	for _, label := range labels {
		liteTopic, body, _ := strings.Cut(label, ":")
		message := s.message(body)
		message.SetLiteTopic(liteTopic)
		send(producer, message)
	}
}

func lite(s *stage) {
	got := &received{}
	listener := &rmq.FuncMessageListener{Consume: func(message *rmq.MessageView) rmq.ConsumerResult {
		got.add(message)
		return rmq.SUCCESS
	}}
	consumer, err := rmq.NewLitePushConsumer(s.config(s.group), rmq.NewLitePushConsumerConfig(s.topic, 3*invisible),
		rmq.WithPushMessageListener(listener))
	must(err, "a lite consumer")
	consumer.SetRequestTimeout(requestTimeout)
	must(consumer.Start(), "its start")
	s.stopAtEnd(consumer.GracefulStop)
	producer := s.producer()
	must(consumer.SubscribeLite("red"), "a subscription")
	must(consumer.SubscribeLite("green"), "a subscription")
	s.sendLite(producer, "red:1", "red:2", "blue:1", "green:1")
	eventually(patienceSeconds, "the messages of both lite topics", func() bool { return got.count() >= 3 })
	must(consumer.UnSubscribeLite("red"), "the end of a subscription")
	s.sendLite(producer, "red:3", "green:2")
	eventually(patienceSeconds, "the message of the remaining lite topic", func() bool { return got.count() >= 4 })
	var labels []string
	for _, message := range got.all() {
		labels = append(labels, message.GetLiteTopic()+":"+string(message.GetBody()))
	}
	slices.Sort(labels)
	equal([]string{"green:1", "green:2", "red:1", "red:2"}, labels, "received")
}
