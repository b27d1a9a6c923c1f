// Peers runs one Go process for the comparison. Usage: peers PEER VARIANT setup|produce|work. See
// README.md for the stdin/stdout protocol.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/jackc/pgx/v5/pgxpool"
)

// Payload is the job payload for every peer: PEERS_PAYLOAD plus the benchmark's own fields.
type Payload map[string]any

type producer interface {
	one(ctx context.Context, job Payload) error
	many(ctx context.Context, jobs []Payload) error
}

type peer interface {
	setup(ctx context.Context, variant string) (settings any, err error)
	producer(ctx context.Context, variant string) (producer, error)
	work(ctx context.Context, variant string, run func(Payload)) error
}

var peers = map[string]peer{}

// now reads CLOCK_MONOTONIC directly, because Go's monotonic time isn't comparable across
// processes.
func now() int64 {
	var t syscall.Timespec
	const monotonic = 1
	syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, monotonic, uintptr(unsafe.Pointer(&t)), 0)
	return t.Nano()
}

func version(module string) string {
	info, _ := debug.ReadBuildInfo()
	for _, dependency := range info.Deps {
		if dependency.Path == module {
			return dependency.Version
		}
	}
	return ""
}

func produce(ctx context.Context, p producer) {
	var template Payload
	check(json.Unmarshal([]byte(os.Getenv("PEERS_PAYLOAD")), &template))
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var command string
		var first, count, groups int
		fmt.Sscan(lines.Text(), &command, &first, &count, &groups)
		callers := 1
		if command == "concurrently" {
			callers, groups = groups, 0
		}
		job := func(n int) Payload {
			payload := maps.Clone(template)
			payload["n"] = n
			if groups > 0 {
				payload["group"] = fmt.Sprint("g", n%groups)
			}
			return payload
		}
		if command == "one" {
			payload := job(first)
			payload["probe"] = true
			start := now()
			check(p.one(ctx, payload))
			fmt.Println("one", first, start, now())
			continue
		}
		jobs := make([]Payload, count)
		for i := range jobs {
			jobs[i] = job(first + i)
		}
		if command == "add" {
			check(p.many(ctx, jobs))
		} else {
			enqueueEach(ctx, p, jobs, callers)
		}
		fmt.Println("added", count)
	}
}

// enqueueEach makes one call per job, from this many goroutines.
func enqueueEach(ctx context.Context, p producer, jobs []Payload, callers int) {
	var taken atomic.Int64
	var others sync.WaitGroup
	call := func() {
		for n := int(taken.Add(1)); n <= len(jobs); n = int(taken.Add(1)) {
			check(p.one(ctx, jobs[n-1]))
		}
	}
	for range callers - 1 {
		others.Go(call)
	}
	call()
	others.Wait()
}

// newPool opens a pool of PEERS_POOL connections, or of the default size.
func newPool(ctx context.Context) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(os.Getenv("PEERS_URL"))
	if err != nil {
		return nil, err
	}
	fmt.Sscan(os.Getenv("PEERS_POOL"), &config.MaxConns)
	return pgxpool.NewWithConfig(ctx, config)
}

// work runs a worker with a handler that counts jobs and ordering violations within groups.
func work(ctx context.Context, p peer, variant string) {
	var done, disorder atomic.Int64
	var lock sync.Mutex
	last := map[any]float64{}
	go func() {
		for told := int64(0); ; time.Sleep(20 * time.Millisecond) {
			if n := done.Load(); n != told {
				told = n
				fmt.Println("done", n, disorder.Load())
			}
		}
	}()
	go func() {
		io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	fmt.Println("ready")
	check(p.work(ctx, variant, func(job Payload) {
		n := job["n"].(float64)
		if job["probe"] != nil {
			fmt.Println("job", n, now())
		}
		done.Add(1)
		if group := job["group"]; group != nil {
			lock.Lock()
			if last[group] > n {
				disorder.Add(1)
			}
			last[group] = n
			lock.Unlock()
		}
	}))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx := context.Background()
	name, variant, role := os.Args[1], os.Args[2], os.Args[3]
	p := peers[name]
	switch role {
	case "setup":
		settings, err := p.setup(ctx, variant)
		check(err)
		about := map[string]any{"version": "this checkout", "settings": settings}
		if strings.HasSuffix(name, "river") {
			about["version"] = strings.TrimPrefix(version("github.com/riverqueue/river"), "v")
		}
		check(json.NewEncoder(os.Stdout).Encode(about))
	case "produce":
		producer, err := p.producer(ctx, variant)
		check(err)
		produce(ctx, producer)
	case "work":
		work(ctx, p, variant)
	}
}
