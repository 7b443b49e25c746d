// A TCP relay to the proxy that can lose responses.
package main

import (
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
)

type relay struct {
	net.Listener
	// The connections of the client, as keys.
	clients sync.Map
}

type mutableConn struct {
	net.Conn
	isMuted atomic.Bool
}

func (c *mutableConn) Write(bytes []byte) (int, error) {
	if c.isMuted.Load() {
		return len(bytes), nil
	}
	return c.Conn.Write(bytes)
}

func newRelay(endpoints string) *relay {
	proxy, _, _ := strings.Cut(endpoints, ";")
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(err, "a relay")
	r := &relay{Listener: listener}
	pipe := func(to, from net.Conn) {
		io.Copy(to, from)
		to.Close()
	}
	go func() {
		for {
			accepted, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", proxy)
			if err != nil {
				accepted.Close()
				continue
			}
			client := &mutableConn{Conn: accepted}
			r.clients.Store(client, nil)
			go pipe(server, client)
			go pipe(client, server)
		}
	}()
	return r
}

// Discards the responses on the present connections.
func (r *relay) mute() {
	for client := range r.clients.Range {
		client.(*mutableConn).isMuted.Store(true)
	}
}

// Closes the muted connections.
func (r *relay) reset() {
	for client := range r.clients.Range {
		if client := client.(*mutableConn); client.isMuted.Load() {
			client.Close()
		}
	}
}
