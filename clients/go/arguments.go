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

// sqlCall collects the arguments for a call to a jobq SQL function. Values are sent as text and
// cast on the server, so they don't depend on the driver's type mapping.
type sqlCall struct {
	function      string
	bulkCount     int // number of jobs for enqueue_many, otherwise 0
	args          map[string]namedArgument
	headers       map[string]any
	resetSettings []string // setting names collected from Reset options
	hasDerivedKey bool     // the definition has computed a unique key from a payload
	err           error
}

// namedArgument pairs a value with the SQL expression that converts it. The %s in the expression is
// replaced with the parameter placeholder.
type namedArgument struct{ expression, value string }

func newSQLCall(function string) *sqlCall {
	return &sqlCall{function: function, args: map[string]namedArgument{}, headers: map[string]any{}}
}

// newCallWithOptions creates a call to the SQL function and applies the options in order.
func newCallWithOptions(function string, bulkCount int, options ...optionFunc) (*sqlCall, error) {
	a := newSQLCall(function)
	a.bulkCount = bulkCount
	for _, apply := range options {
		apply(a)
	}
	return a, a.err
}

func (a *sqlCall) add(name, sqlType, value string) {
	a.checkText(name, value)
	a.args[name] = namedArgument{"%s::text::" + sqlType, value}
}

func (a *sqlCall) hasAny(names ...string) bool {
	return slices.ContainsFunc(names,
		func(name string) bool { return a.args[name].expression != "" })
}

// checkText sets a.err if a value is not valid UTF-8. JSON encoding would silently replace the
// invalid bytes, which could make two distinct keys collide.
func (a *sqlCall) checkText(name string, values ...string) {
	for _, value := range values {
		if !utf8.ValidString(value) {
			a.err = fmt.Errorf("jobq: %s is not valid UTF-8: %q", goOptionName(name), value)
		}
	}
}

// toSQL returns the function call as a SQL expression, along with its parameter values.
func (a *sqlCall) toSQL() (call string, values []any) {
	names := slices.Sorted(maps.Keys(a.args)) // a stable order lets drivers cache the statement
	list := make([]string, len(names))
	for i, name := range names {
		values = append(values, a.args[name].value)
		list[i] = name + " => " + fmt.Sprintf(a.args[name].expression, fmt.Sprint("$", i+1))
	}
	return "jobq." + a.function + "(" + strings.Join(list, ", ") + ")", values
}

// encodeJobOptions returns a job's options as the object that jobq._enqueue and jobq.spawn expect.
func (a *sqlCall) encodeJobOptions(headers map[string]any) map[string]any {
	jobOptions := map[string]any{}
	for name, argument := range a.args {
		jobOptions[name] = argument.value
	}
	if len(headers) > 0 {
		jobOptions["headers"] = headers
	}
	return jobOptions
}

func setArg(name, sqlType, value string) optionFunc {
	return func(a *sqlCall) { a.add(name, sqlType, value) }
}

// setStartTime returns an option that sets delay or run_at, overriding any earlier value of either.
func setStartTime(name, sqlType, value string) optionFunc {
	return func(a *sqlCall) {
		delete(a.args, "delay")
		delete(a.args, "run_at")
		a.add(name, sqlType, value)
	}
}

// goOptionName converts a SQL name such as group_key to its Go name, GroupKey.
func goOptionName(name string) (camel string) {
	for _, word := range strings.Split(name, "_") {
		camel += strings.ToUpper(word[:1]) + word[1:]
	}
	return camel
}

// setArgPerJob is like setArg, but for an argument that enqueue_many takes as an array. In that
// case, the value is repeated for every job.
func setArgPerJob(name, sqlType, value string) optionFunc {
	return func(a *sqlCall) {
		if a.bulkCount == 0 {
			a.add(name, sqlType, value)
		} else {
			repeated := fmt.Sprintf("array_fill(%%s::text::%s, ARRAY[%d])", sqlType, a.bulkCount)
			a.args[name+"s"] = namedArgument{repeated, value}
		}
	}
}

func setKeys(name string, keys []string) optionFunc {
	return func(a *sqlCall) {
		a.checkText(name, keys...)
		list, _ := json.Marshal(keys)
		elements := "ARRAY(SELECT nullif(k, '') FROM jsonb_array_elements_text(%s::text::jsonb) k)"
		a.args[name] = namedArgument{elements, string(list)}
	}
}

func intArray[N int | int64](list []N) string {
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

// joinStrings is strings.Join for named string types.
func joinStrings[S ~string](list []S, separator string) string {
	plain := make([]string, len(list))
	for i, s := range list {
		plain[i] = string(s)
	}
	return strings.Join(plain, separator)
}

func formatInterval(d time.Duration) string { return fmt.Sprintf("%d us", d.Microseconds()) }
