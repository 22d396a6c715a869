// The first node has all data, and the others forward to it. With an argument, they answer by
// themselves if it does not respond.
package main

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"time"
)

const timeout = 300 * time.Millisecond

var data sync.Map

func apply(line string) string {
	words := strings.Fields(line)
	if len(words) == 3 {
		data.Store(words[1], words[2])
		return "OK\n"
	}
	if value, ok := data.Load(words[1]); ok {
		return fmt.Sprintln(value)
	}
	return "NIL\n"
}

func answer(line string) (string, error) {
	if os.Getenv("NODE") == "n1" {
		return apply(line), nil
	}
	peer, err := net.DialTimeout("tcp", "n1:7000", timeout)
	if err != nil {
		return "", err
	}
	defer peer.Close()
	peer.SetDeadline(time.Now().Add(timeout))
	fmt.Fprintln(peer, line)
	return bufio.NewReader(peer).ReadString('\n')
}

func serve(client net.Conn) {
	defer client.Close()
	for lines := bufio.NewScanner(client); lines.Scan(); {
		reply, err := answer(lines.Text())
		if err != nil && len(os.Args) == 1 {
			return
		} else if err != nil {
			reply = apply(lines.Text())
		}
		fmt.Fprint(client, reply)
	}
}

func main() {
	server, err := net.Listen("tcp", ":7000")
	if err != nil {
		panic(err)
	}
	for {
		if client, err := server.Accept(); err == nil {
			go serve(client)
		}
	}
}
