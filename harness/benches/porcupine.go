// Checks a history of registers from histories.py with Porcupine, and exits with 1 if it is invalid.
// Copy this file into a new folder of a checkout of Porcupine, and run `go build` there.

//go:build go1.23

package main

import (
	"bufio"
	"encoding/json"
	"log"
	"maps"
	"math"
	"os"
	"slices"

	"github.com/anishathalye/porcupine"
)

// The state of a register that nobody has written. Values are never negative.
const absent = -1

type event struct {
	Time    int64
	Type    string
	Process int
	F       string
	Key     string
	Value   json.RawMessage
}

type request struct {
	f, key string
	// The value of a write, or the expected and the new value of a compare-and-set.
	values [2]int
}

type response struct {
	outcome string
	value   int
}

func decode(text []byte, target any) {
	if err := json.Unmarshal(text, target); err != nil {
		log.Fatal(err)
	}
}

func readOperations(file *os.File) []porcupine.Operation {
	var operations []porcupine.Operation
	pending := map[int]int{}
	for lines := bufio.NewScanner(file); lines.Scan(); {
		var line event
		decode(lines.Bytes(), &line)
		switch line.Type {
		case "invoke":
			input := request{f: line.F, key: line.Key}
			switch line.F {
			case "cas":
				decode(line.Value, &input.values)
			case "write":
				decode(line.Value, &input.values[0])
			}
			pending[line.Process] = len(operations)
			operations = append(operations, porcupine.Operation{
				ClientId: line.Process,
				Input:    input,
				Call:     line.Time,
				Output:   response{outcome: "info"},
				Return:   math.MaxInt64,
			})
		case "ok", "fail":
			output := response{outcome: line.Type, value: absent}
			if line.F == "read" {
				decode(line.Value, &output.value)
			}
			operation := &operations[pending[line.Process]]
			operation.Output, operation.Return = output, line.Time
		}
	}
	return operations
}

// Groups the operations by key, without those that have neither an effect nor a result.
func partition(operations []porcupine.Operation) [][]porcupine.Operation {
	byKey := map[string][]porcupine.Operation{}
	for _, operation := range operations {
		input, output := operation.Input.(request), operation.Output.(response)
		if output.outcome == "ok" || output.outcome == "info" && input.f != "read" {
			byKey[input.key] = append(byKey[input.key], operation)
		}
	}
	return slices.Collect(maps.Values(byKey))
}

func step(state, in, out any) (bool, any) {
	input, output := in.(request), out.(response)
	switch {
	case input.f == "read":
		return output.value == state, state
	case input.f == "write":
		return true, input.values[0]
	case input.values[0] == state:
		return true, input.values[1]
	default:
		return output.outcome == "info", state
	}
}

func main() {
	file, err := os.Open(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	model := porcupine.Model{Partition: partition, Init: func() any { return absent }, Step: step}
	if !porcupine.CheckOperations(model, readOperations(file)) {
		os.Exit(1)
	}
}
