// Runs the steps of ../README.md with the library that has the topic's name, or hosts members.
package main

import (
	"fmt"
	"os"
	"strconv"
	"time"
)

var outcomes = []string{"aborted", "committed"}

func main() {
	if os.Args[2] == "members" {
		hostMembers(os.Args[1])
		return
	}

	if os.Args[2] == "tokens" {
		withTokens(os.Args[1], os.Args[3], os.Args[4], os.Args[5])
		fmt.Println("ok")
		return
	}

	libraries := map[string]func(server, topic string){"franz": withFranz, "sarama": withSarama}
	libraries[os.Args[2]](os.Args[1], os.Args[2])
	fmt.Println("ok")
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

func checkRecord(value []byte, partition int32, offset int64) {
	if string(value) != strconv.FormatInt(4*offset+int64(partition), 10) {
		panic(fmt.Sprintf("partition %d has %q at offset %d", partition, value, offset))
	}
}

// Kafka shows a change only some time after its response.
func await(holds func() bool) {
	for !holds() {
		time.Sleep(100 * time.Millisecond)
	}
}
