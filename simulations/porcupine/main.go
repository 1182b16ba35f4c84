// Porcupine checks a history of operations on registers, which it reads as JSON from the file given as its argument.
// It prints Ok if the history is linearizable, Illegal if not, and Unknown if the check timed out.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// An operation reads a register, writes it, or does both atomically. Registers start at 0.
type operation struct {
	Key            int
	Read, Written  *int
	Sent, Answered int64
}

var registers = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[int][]porcupine.Operation{}
		for _, op := range history {
			key := op.Input.(operation).Key
			byKey[key] = append(byKey[key], op)
		}
		return slices.Collect(maps.Values(byKey))
	},
	Init: func() any { return 0 },
	Step: func(state, input, _ any) (bool, any) {
		op := input.(operation)
		legal := op.Read == nil || *op.Read == state.(int)
		if op.Written != nil {
			state = *op.Written
		}
		return legal, state
	},
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: porcupine FILE")
	}
	text, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	var operations []operation
	if err := json.Unmarshal(text, &operations); err != nil {
		log.Fatalf("invalid JSON in %s: %v", os.Args[1], err)
	}
	var history []porcupine.Operation
	for _, op := range operations {
		history = append(history, porcupine.Operation{Input: op, Call: op.Sent, Return: op.Answered})
	}
	fmt.Print(porcupine.CheckOperationsTimeout(registers, history, 5*time.Minute))
}
