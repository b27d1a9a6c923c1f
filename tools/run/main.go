// jobq-run is a worker that runs a command or calls a URL for each job. See doc/guides/jobq-run.md.
//
// The Go client library handles leases, connections and shutdown. This program adds the command
// target (command.go), the HTTP target (request.go) and the logic they share (runner.go).
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"jobq"
)

const usage = `Runs a command or calls a URL for each job in the given queues.

  jobq-run QUEUE... [OPTION...] -- COMMAND [ARGUMENT...]
  jobq-run QUEUE... [OPTION...] --url URL

A QUEUE can end with *. Connects using DATABASE_URL or the PG* environment variables.
Set JOBQ_SECRET to sign HTTP requests.

Example: jobq-run thumbnails --jobs 4 -- ./resize.sh

`

// runConfig holds the parsed command-line options.
type runConfig struct {
	queues     jobq.Queues
	target     target
	healthAddr string // listen address for health checks, or "" to disable them
	options    []jobq.WorkerOption
}

func main() {
	if os.Args[0] == supervisorName {
		supervise(os.Args[1], os.Args[2:])
		return
	}
	s, err := parseArgs(os.Args[1:])
	if err != nil {
		fmt.Fprintf(os.Stderr, "jobq-run: %v\nSee jobq-run --help.\n", err)
		os.Exit(2)
	}
	if err := runWorker(s); err != nil {
		fmt.Fprintln(os.Stderr, "jobq-run:", escapeLine(strings.TrimPrefix(err.Error(), "jobq: ")))
		os.Exit(1)
	}
}

// parseArgs parses the command line. For --help and --version, it prints the output and exits.
func parseArgs(args []string) (s runConfig, err error) {
	flags := pflag.NewFlagSet("jobq-run", pflag.ContinueOnError)
	flags.SortFlags = false
	address := flags.String("url", "", "POST each job to this `URL`")
	headers := flags.StringArray("header", nil, "add a `'Name: value'` header to each request")
	insecure := flags.Bool("insecure", false,
		"allow signed requests to another host over plain HTTP")
	copyOutput := flags.Bool("copy-output", false,
		"also write the command's output to jobq-run's stdout and stderr")
	jobs := flags.Int("jobs", 0,
		"run up to `N` concurrent jobs per queue (default 10 for a URL, 1 for a command)")
	untilEmpty := flags.Bool("until-empty", false, "exit when no job is ready")
	maxJobs := flags.Int("max-jobs", 0, "exit after `N` jobs")
	stopAfter := flags.Float64("stop-after", 25, "shutdown grace period in `SECONDS`")
	heartbeat := flags.Float64("heartbeat-interval", 10,
		"renew leases and check for cancellations every `SECONDS`")
	flags.StringVar(&s.healthAddr, "health", "", "serve HTTP health checks on `[HOST:]PORT`")
	poll := flags.Bool("poll", false, "poll once a second instead of waiting on the server")
	version := flags.Bool("version", false, "print the version")
	help := flags.BoolP("help", "h", false, "show this help")
	if err := flags.Parse(args); err != nil {
		return s, err
	}
	names, command := flags.Args(), []string(nil)
	if dash := flags.ArgsLenAtDash(); dash >= 0 {
		names, command = names[:dash], names[dash:]
	}
	slots := 1
	switch {
	case *help:
		fmt.Print(usage, flags.FlagUsages())
		os.Exit(0)
	case *version:
		fmt.Println(jobq.LibraryVersion())
		os.Exit(0)
	case len(names) == 0:
		err = errors.New("specify at least one queue")
	case flags.Changed("url") == (len(command) > 0):
		err = errors.New("specify either --url or a command after --, but not both")
	case flags.Changed("jobs") && *jobs < 1 || flags.Changed("max-jobs") && *maxJobs < 1:
		err = errors.New("--jobs and --max-jobs must be at least 1")
	case !(*stopAfter >= 0 && *stopAfter <= 1e9):
		err = errors.New("--stop-after must be between 0 and 1000000000 seconds")
	case !(*heartbeat >= 0.001 && *heartbeat <= 1e9):
		err = errors.New("--heartbeat-interval must be at least 0.001 seconds")
	case len(command) == 0 && *copyOutput:
		err = errors.New("--copy-output requires a command")
	case len(command) == 0:
		slots = 10
		s.target, err = newHTTPTarget(*address, *headers, *insecure)
	case len(*headers) > 0 || *insecure:
		err = errors.New("--header and --insecure require --url")
	default:
		s.target = &commandTarget{args: command, copyOutput: *copyOutput}
	}
	if *jobs > 0 {
		slots = *jobs
	}
	s.queues = jobq.Queues{}
	for _, name := range names {
		s.queues[name] = slots
	}
	s.options = []jobq.WorkerOption{
		jobq.EndsBySQL(), jobq.Log(logger{}),
		jobq.StopAfter(time.Duration(*stopAfter * float64(time.Second))),
		jobq.HeartbeatInterval(time.Duration(*heartbeat * float64(time.Second))),
	}
	if *untilEmpty {
		s.options = append(s.options, jobq.UntilEmpty())
	}
	if *maxJobs > 0 {
		s.options = append(s.options, jobq.MaxJobs(*maxJobs))
	}
	if *poll {
		s.options = append(s.options, jobq.Poll())
	}
	return s, err
}

// runWorker processes jobs until the worker receives a stop signal or reaches a limit.
func runWorker(s runConfig) error {
	worker := jobq.NewWorker(os.Getenv("DATABASE_URL"), s.queues, s.options...)
	// Don't die if stderr is closed. We avoid signal.Ignore, because commands would inherit it.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	// Let the kernel reap supervisors, and also orphans if this is PID 1 in a container. Commands
	// do not inherit this setting, because the supervisor's Go runtime installs a handler again.
	signal.Ignore(syscall.SIGCHLD)
	// RunUntilSignal handles the other stopSignals.
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGQUIT)
	if !signal.Ignored(syscall.SIGHUP) { // respect nohup
		signal.Notify(stop, syscall.SIGHUP)
	}
	go func() { <-stop; worker.Stop() }()
	r := &runner{worker: worker, target: s.target}
	for queue := range s.queues {
		jobq.Handle(worker, jobq.Define[json.RawMessage]("*", queue), r.handle)
	}
	if err := s.target.probe(); err != nil {
		r.pauseUntilAvailable(err)
	}
	if s.healthAddr != "" {
		if !strings.Contains(s.healthAddr, ":") {
			s.healthAddr = ":" + s.healthAddr
		}
		listener, err := net.Listen("tcp", s.healthAddr)
		if err != nil {
			return fmt.Errorf("--health: %w", err)
		}
		server := &http.Server{Handler: worker, ReadTimeout: 10 * time.Second}
		go func() { _ = server.Serve(listener) }() // an error shows up as failing health checks
	}
	return worker.RunUntilSignal()
}

// logger writes each message to stderr as a single line.
type logger struct{}

func (l logger) Info(message string, _ ...any)  { l.print("INFO", message) }
func (l logger) Warn(message string, _ ...any)  { l.print("WARN", message) }
func (l logger) Error(message string, _ ...any) { l.print("ERROR", message) }

var (
	logMu          sync.Mutex
	lastLogWritten chan struct{} // closed when the last line has been written
)

// escapeLine escapes control characters, so that jobs cannot forge log lines or inject terminal
// escape sequences.
func escapeLine(message string) string {
	var line strings.Builder
	for _, c := range message {
		if strconv.IsPrint(c) {
			line.WriteRune(c)
		} else {
			line.WriteString(strings.Trim(strconv.QuoteRune(c), "'"))
		}
	}
	return line.String()
}

// print logs a message. Messages are dropped while stderr is blocked, because the worker must keep
// renewing its leases.
func (logger) print(level, message string) {
	logMu.Lock()
	defer logMu.Unlock()
	if lastLogWritten == nil || isClosed(lastLogWritten) {
		lastLogWritten = make(chan struct{})
		go func(done chan struct{}) {
			defer close(done)
			log.Println(level, escapeLine(message))
		}(lastLogWritten)
		waitClosed(time.Second, lastLogWritten)
	}
}

// waitClosed waits for c to be closed, and returns false on timeout.
func waitClosed(timeout time.Duration, c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	case <-time.After(timeout):
		return false
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
