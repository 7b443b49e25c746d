// Special records that this client cannot write itself. The test stores them first; see src/records.rs.
package main

import "strings"

// These cases run only when they are named.
var storedCases = []testCase{
	{"stored-bodies", func(s *stage) {
		long := strings.Repeat("order ", 1000)
		consumeStored(s, "stored-bodies", []string{"a", "", long, long, long, long, "damaged", "b"})
	}},
	{"stored-batch", func(s *stage) { consumeStored(s, "stored-batch", []string{"a", "b", "c"}) }},
}

func consumeStored(s *stage, topic string, expected []string) {
	equal(expected, bodies(s.stored(topic)), "pulled")
	received, _ := s.collect(s.group(), topic, "*")
	eventually(patience, "all pushed", func() bool { return received.len() >= len(expected) })
	equal(sorted(expected), sorted(bodies(received.all())), "pushed")
}
