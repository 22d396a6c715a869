// Crashes in the way that the first argument selects. The second is a value that varies.
package main

import (
	"log"
	"os"
	"strconv"
	"sync"
)

type node struct{ left, right *int }

func assert(holds bool) {
	if !holds {
		panic("assertion failed")
	}
}

func (n *node) apply(way, value, depth int) int {
	if depth > 0 {
		return n.apply(way, value, depth-1)
	}
	switch way {
	case 0:
		log.Panicf("entry %d of n%d is at %p", value, value, n)
	case 1:
		return *n.left
	case 2:
		return *n.right
	case 3:
		return make([]int, 1)[value]
	case 4:
		new(sync.Mutex).Unlock()
	case 5:
		assert(value < 0)
	case 6:
		assert(value > 1000)
	case 7:
		log.Fatalf("segment %d is corrupt", value)
	case 8:
		log.Fatalf("term %d went backwards", value)
	}
	return 0
}

func main() {
	way, _ := strconv.Atoi(os.Args[1])
	value, _ := strconv.Atoi(os.Args[2])
	go new(node).apply(way, value, value)
	select {}
}
