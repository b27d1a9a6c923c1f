package jobq

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// arguments collects the arguments of one call. Every value goes to the server as text, so no
// driver's idea of types matters.
type arguments struct {
	function string
	many     int // the number of jobs of enqueue_many, else 0
	named    map[string]argument
	headers  map[string]any
	reset    []string // see Reset
	err      error
}

// argument is a value, and the SQL expression for it, in which %s stands for its placeholder.
type argument struct{ expression, value string }

func newArguments(function string) *arguments {
	return &arguments{function: function, named: map[string]argument{}, headers: map[string]any{}}
}

// collect applies the options for a call of the SQL function.
func collect(function string, many int, options ...option) (*arguments, error) {
	a := newArguments(function)
	a.many = many
	for _, apply := range options {
		apply(a)
	}
	return a, a.err
}

func (a *arguments) add(name, kind, value string) {
	a.checkText(name, value)
	a.named[name] = argument{"%s::text::" + kind, value}
}

// checkText refuses bytes that are no text. JSON would replace them, and so make two keys equal.
func (a *arguments) checkText(name string, values ...string) {
	for _, value := range values {
		if !utf8.ValidString(value) {
			a.err = fmt.Errorf("jobq: %s is not valid UTF-8: %q", goName(name), value)
		}
	}
}

// call returns the call of the function, and its values.
func (a *arguments) call() (call string, values []any) {
	names := slices.Sorted(maps.Keys(a.named)) // drivers prepare each text once
	list := make([]string, len(names))
	for i, name := range names {
		values = append(values, a.named[name].value)
		list[i] = name + " => " + fmt.Sprintf(a.named[name].expression, fmt.Sprint("$", i+1))
	}
	return "jobq." + a.function + "(" + strings.Join(list, ", ") + ")", values
}

// describe returns the options of one job as the object that jobq._enqueue and jobq.spawn take.
func (a *arguments) describe(headers map[string]any) map[string]any {
	members := map[string]any{}
	for name, argument := range a.named {
		members[name] = argument.value
	}
	if len(headers) > 0 {
		members["headers"] = headers
	}
	return members
}

func set(name, kind, value string) option {
	return func(a *arguments) { a.add(name, kind, value) }
}

// start is an option for the start of the job. It replaces an earlier one of either kind.
func start(name, kind, value string) option {
	return func(a *arguments) {
		delete(a.named, "delay")
		delete(a.named, "run_at")
		a.add(name, kind, value)
	}
}

// goName makes CreateQueue of create_queue.
func goName(name string) (camel string) {
	for _, word := range strings.Split(name, "_") {
		camel += strings.ToUpper(word[:1]) + word[1:]
	}
	return camel
}

// setEach sets a value that enqueue_many takes as an array with one element per job.
func setEach(name, kind, value string) option {
	return func(a *arguments) {
		if a.many == 0 {
			a.add(name, kind, value)
		} else {
			repeated := fmt.Sprintf("array_fill(%%s::text::%s, ARRAY[%d])", kind, a.many)
			a.named[name+"s"] = argument{repeated, value}
		}
	}
}

func setKeys(name string, keys []string) option {
	return func(a *arguments) {
		a.checkText(name, keys...)
		list, _ := json.Marshal(keys)
		elements := "ARRAY(SELECT nullif(k, '') FROM jsonb_array_elements_text(%s::text::jsonb) k)"
		a.named[name] = argument{elements, string(list)}
	}
}

func numbers[N int | int64](list []N) string {
	return "{" + strings.Trim(strings.ReplaceAll(fmt.Sprint(list), " ", ","), "[]") + "}"
}

var arrayEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// textArray returns a text[] literal.
func textArray[S ~string](list []S) string {
	quoted := make([]string, len(list))
	for i, s := range list {
		quoted[i] = `"` + arrayEscaper.Replace(string(s)) + `"`
	}
	return "{" + strings.Join(quoted, ",") + "}"
}

// join is strings.Join for named string types.
func join[S ~string](list []S, separator string) string {
	plain := make([]string, len(list))
	for i, s := range list {
		plain[i] = string(s)
	}
	return strings.Join(plain, separator)
}

func interval(d time.Duration) string { return fmt.Sprintf("%d us", d.Microseconds()) }
