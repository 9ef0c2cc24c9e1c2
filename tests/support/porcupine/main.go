// Checks with Porcupine that a history of Redis commands and gRPC calls is linearizable. ../history.py records it.
//
//	usage: porcupine FOLDER < HISTORY
//
// The history has one operation per line, as JSON. For the first key that fails, the program prints the key and draws
// its history into FOLDER/history.html. Exit status: 0 linearizable, 1 not linearizable, 2 no verdict.
package main

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"time"

	"github.com/anishathalye/porcupine"
)

const timeoutPerKey = 2 * time.Minute

type operation struct {
	Client   int      `json:"client"`
	Words    []string `json:"words"` // The second word is the key, or the name of a bank.
	BeginNs  int64    `json:"begin_ns"`
	EndNs    int64    `json:"end_ns"`    // 0: the command may take effect at any later time.
	HasReply bool     `json:"has_reply"` // Otherwise the command may have had no effect.
	Reply    any      `json:"reply"`
}

func describe(input, _ any) string {
	op := input.(operation)
	if !op.HasReply {
		return fmt.Sprint(op.Words, " without a reply")
	}
	return fmt.Sprint(op.Words, " -> ", op.Reply)
}

func giveUp(why any) {
	fmt.Println("no verdict:", why)
	os.Exit(2)
}

// readHistory returns the keys in the order of their first use, and the operations of each key.
func readHistory() (keys []string, histories map[string][]porcupine.Operation) {
	histories = map[string][]porcupine.Operation{}
	for decoder := json.NewDecoder(os.Stdin); decoder.More(); {
		var op operation
		if err := decoder.Decode(&op); err != nil {
			giveUp(err)
		}
		if op.EndNs == 0 {
			op.EndNs = math.MaxInt64
		}
		key := op.Words[1]
		if histories[key] == nil {
			keys = append(keys, key)
		}
		histories[key] = append(histories[key],
			porcupine.Operation{ClientId: op.Client, Input: op, Call: op.BeginNs, Return: op.EndNs})
	}
	return keys, histories
}

func main() {
	if len(os.Args) != 2 {
		giveUp("usage: porcupine FOLDER < HISTORY")
	}
	model := (&porcupine.NondeterministicModel{
		Init:              func() []any { return []any{value{}} },
		Step:              step,
		Equal:             reflect.DeepEqual,
		DescribeOperation: describe,
	}).ToModel()
	keys, histories := readHistory()
	for _, key := range keys {
		switch porcupine.CheckOperationsTimeout(model, histories[key], timeoutPerKey) {
		case porcupine.Unknown:
			giveUp("the search for " + key + " takes too long")
		case porcupine.Illegal:
			fmt.Println("not linearizable:", key)
			_, info := porcupine.CheckOperationsVerbose(model, histories[key], timeoutPerKey)
			if err := porcupine.VisualizePath(model, info, filepath.Join(os.Args[1], "history.html")); err != nil {
				fmt.Println("cannot draw the history:", err)
			}
			os.Exit(1)
		}
	}
	fmt.Println("linearizable:", len(keys), "keys")
}
