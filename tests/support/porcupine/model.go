// The model of one key, or of one bank: three keys that commands use together. Names in capitals are commands of
// Redis, and the others are calls of ../grpc_clients.py.
// To check another type, add a field to value, and its commands to execute.
package main

import (
	"reflect"
	"sort"
	"strconv"
)

// The zero value is a missing key. A value never changes; a command returns a new one.
type value struct {
	text   string // The histories have no empty strings.
	fields map[string]any
	queue  []any
	jobs   []string // The members of a sorted set, in order. All scores are equal.
	bank   [3]int   // The balance of each account.
}

func (v value) exists() bool { return v.text != "" || len(v.fields)+len(v.queue)+len(v.jobs) > 0 }

func count(isTrue bool) float64 {
	if isTrue {
		return 1
	}
	return 0
}

// integer returns 0 for the text of a missing key.
func integer(text string) int {
	number, _ := strconv.Atoi(text)
	return number
}

// execute returns the value after the command, and the reply in the types of encoding/json.
func execute(old value, name string, arguments []string) (value, any) {
	switch name {
	case "GET", "Get":
		if !old.exists() {
			return old, nil
		}
		return old, old.text
	case "SET": // Always with NX.
		if old.exists() {
			return old, nil
		}
		return value{text: arguments[0]}, "OK"
	case "Put":
		return value{text: arguments[0]}, true
	case "PutIfAbsent":
		if old.exists() {
			return old, false
		}
		return value{text: arguments[0]}, true
	case "PutIfVersion": // The version is that of the first argument. No value is written twice.
		if old.text != arguments[0] {
			return old, false
		}
		return value{text: arguments[1]}, true
	case "DeleteIfPresent":
		return value{}, old.exists()
	case "INCR", "Increment":
		number := integer(old.text)
		return value{text: strconv.Itoa(number + 1)}, float64(number + 1)
	case "EXEC": // WATCH, a GET that has returned the first argument, and a transaction that sets the second.
		if old.text != arguments[0] {
			return old, nil
		}
		return value{text: arguments[1]}, []any{"OK"}
	case "DEL":
		return value{}, count(old.exists())
	case "HSET", "UpdateMap":
		fields := copyOf(old.fields)
		fields[arguments[0]] = arguments[1]
		return value{fields: fields}, count(len(fields) > len(old.fields))
	case "HGETALL", "GetMap":
		return old, copyOf(old.fields)
	case "RPUSH":
		queue := append(append([]any{}, old.queue...), arguments[0])
		return value{queue: queue}, float64(len(queue))
	case "LPOP", "BLPOP": // The history has only the element of BLPOP's reply.
		if !old.exists() {
			return old, nil
		}
		return value{queue: old.queue[1:]}, old.queue[0]
	case "LRANGE": // Always of the whole list.
		return old, append([]any{}, old.queue...)
	case "ZADD": // Always of a new member.
		jobs := append([]string{arguments[1]}, old.jobs...)
		sort.Strings(jobs)
		return value{jobs: jobs}, count(true)
	case "ZRANGE": // Always of the first member.
		if !old.exists() {
			return old, []any{}
		}
		return old, []any{old.jobs[0]}
	case "TAKE": // WATCH, a ZRANGE that has returned the argument, and a transaction that removes it.
		if !old.exists() || old.jobs[0] != arguments[0] {
			return old, nil
		}
		return value{jobs: old.jobs[1:]}, []any{count(true)}
	case "MULTI", "EVAL", "Write": // A transfer. The arguments are two accounts and the amount.
		from, to, amount := integer(arguments[0]), integer(arguments[1]), integer(arguments[2])
		if name == "EVAL" && old.bank[from] < 0 { // The script refuses an overdrawn account.
			return old, nil
		}
		bank := old.bank
		bank[from] -= amount
		bank[to] += amount
		if name == "Write" { // The answer to a batch has no values.
			return value{bank: bank}, true
		}
		return value{bank: bank}, []any{float64(bank[from]), float64(bank[to])}
	case "BALANCES", "Scan":
		return old, []any{float64(old.bank[0]), float64(old.bank[1]), float64(old.bank[2])}
	}
	panic("the model lacks the command " + name)
}

func copyOf(fields map[string]any) map[string]any {
	result := map[string]any{}
	for name, text := range fields {
		result[name] = text
	}
	return result
}

// step returns the possible values after an operation, or none if the operation cannot have had its reply.
func step(state, input, _ any) []any {
	old, op := state.(value), input.(operation)
	next, reply := execute(old, op.Words[0], op.Words[2:])
	switch {
	case !op.HasReply:
		return []any{old, next}
	case (op.Words[0] == "EXEC" || op.Words[0] == "TAKE") && op.Reply == nil:
		// A write that keeps the value aborts a transaction, too.
		return []any{old}
	case reflect.DeepEqual(reply, op.Reply):
		return []any{next}
	}
	return nil
}
