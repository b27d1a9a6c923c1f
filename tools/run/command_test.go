package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"sort"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"jobq"
)

// shell is a command that runs the payload, a string, so that each job can behave in another way.
var shell = []string{"--", "sh", "-c", `eval "$(sed 's/^"//; s/"$//; s/\\\(.\)/\1/g')"`}

func (f *fixture) enqueueScript(script, options string) string {
	return f.enqueue(query("to_jsonb($1::text)", script), options)
}

func TestOutcomesOfCommands(t *testing.T) {
	f := setUp(t, "")
	want := map[string]string{}
	for script, outcome := range map[string]string{
		`true`:                                   `completed 1`,
		`echo text`:                              `completed 1 "text\n"`,
		`echo [12345678901234567890123.10]`:      `completed 1 [12345678901234567890123.10]`,
		`printf 'a\0b\377'`:                      "completed 1 \"a\uFFFDb\uFFFD\"",
		`printf %s '"\u0000"'`:                   `completed 1 "\"\\u0000\""`,
		`printf %s '"\\u0000"'`:                  `completed 1 "\\u0000"`,
		`echo 1e999999`:                          `completed 1`,
		`printf %65536s`:                         `completed 1 "` + strings.Repeat(" ", 65536) + `"`,
		`printf %65537s`:                         `completed 1`,
		`head -c 300000000 /dev/zero`:            `completed 1`,
		`exec >&- 2>&-; sleep 0.1; exit 4`:       `delayed 1 exit status 4`,
		`echo no >&2; exit 65`:                   `dead 1 exit status 65: no`,
		`printf 'a%9000s' | tr ' ' . >&2; false`: `delayed 1 exit status 1: ` + strings.Repeat(".", 2048),
		`kill $$`:                                `delayed 1 signal 15 (terminated)`,
		`kill -9 $$`:                             `delayed 1 signal 9 (killed)`,
		`while echo 1 >/proc/$PPID/fd/3; do sleep 0.1 & wait; done`: `delayed 1 the command was ended, because its lease was not extended in time`,
		`x=$(kill -TERM -$$); sleep 100`:                            `delayed 1 signal 15 (terminated)`,
		`trap '' TERM; kill -TERM -$$`:                              `completed 1`,
		`cd /proc/$$/fd; ls 3 4 5 6 2>&-; true`:                     `completed 1`,
		`trap '' TERM; kill 0; echo 1`:                              `completed 1 1`,
		`kill -9 $PPID; exec sleep 100`:                             `delayed 1 signal 9 (killed)`,
	} {
		want[f.enqueueScript(script, "")] = outcome
	}
	f.drain(append([]string{"--jobs", "4"}, shell...)...)
	for id := range want {
		f.equal(query("SELECT payload FROM jobq.job("+id+")"), outcome(id), want[id])
	}
}

func TestResultAboveTheLimitOfTheQueue(t *testing.T) {
	f := setUp(t, ", max_payload_bytes => 1024")
	id := f.enqueueScript(`printf %5000s`, "")
	f.drain(shell...)
	f.equal("outcome", outcome(id), "completed 1")
}

func TestWhatACommandGets(t *testing.T) {
	f := setUp(t, "")
	f.env = []string{"JOBQ_SECRET=aHVzaA==", "JOBQ_NAME=inherited", "JOBQ_HEADERS=inherited", "NODE_CHANNEL_FD=3"}
	odd := f.enqueue(`{"z":1.10,"a":["é\t\n<",123456789012345678901234567890]}`,
		`, name => $3, group_key => $4, headers => '{"k": "v"}'`, "$(x) é\nWARN", "a=b\nc")
	large := `, headers => jsonb_build_object('k', repeat('x', 4096))`
	plain := f.enqueue("null", large)
	f.enqueue("null", large)
	f.drain("--", "sh", "-c", `cat >$JOBQ_JOB_ID.in; printf %s "$JOBQ_QUEUE|$JOBQ_NAME|$JOBQ_GROUP_KEY|`+
		`$JOBQ_ATTEMPT|$JOBQ_MAX_ATTEMPTS|$JOBQ_HEADERS|$JOBQ_SECRET$NODE_CHANNEL_FD|$0" >$JOBQ_JOB_ID.env; false`, "--url")
	f.equal("input", f.read(odd+".in"), query("SELECT payload FROM jobq.job("+odd+")"))
	f.equal("input", f.read(plain+".in"), "null")
	f.equal("variables", f.read(odd+".env"), t.Name()+"|$(x) é\nWARN|a=b\nc|1|25|{\"k\": \"v\"}||--url")
	f.equal("variables", f.read(plain+".env"), t.Name()+"|||1|25|||--url")
	f.equal("notes on headers", strings.Count(f.read("log"), "without its headers"), 1)
	f.equal("the name is escaped", strings.Contains(f.read("log"), `é\nWARN) has failed`), true)
}

func TestLargePayloadThatIsNotRead(t *testing.T) {
	f := setUp(t, ", max_payload_bytes => 8000000")
	id := f.enqueue(`"`+strings.Repeat("x", 4000000)+`"`, "")
	f.drain("--", "true")
	f.equal("outcome", outcome(id), "completed 1")
}

func TestStandardErrorIsTheLog(t *testing.T) {
	f := setUp(t, "")
	id := f.enqueueScript(`(printf 'a\0\n\n.'; printf %3000s | sed 's/ /é/g') >&2`, "")
	flood := f.enqueueScript(`head -c 20000000 /dev/zero | tr '\0' x >&2`, "")
	f.drain(shell...)
	f.equal("lines", query(`SELECT array_agg(length(line #>> '{}') ORDER BY line_no) FROM jobq.job_log(`+id+`)`),
		"{2,0,2048,953}")
	f.equal("flood", outcome(flood), "completed 1")
}

// JSON makes six bytes of each <, so these jobs end faster than the server takes their lines.
func TestUnsentLinesStopTheClaims(t *testing.T) {
	f := setUp(t, "")
	for i := 0; i < 30; i++ {
		f.enqueueScript(`head -c 1000000 /dev/zero | tr '\0' '<' >&2`, "")
	}
	f.drain(shell...)
}

// family starts two children, of which one leaves the group and ignores SIGTERM. Both hold the pipes.
const family = `sleep 100 & a=$!; setsid sh -c 'trap "" TERM; echo $0 $$ . >pids; exec sleep 100' "$$ $a" & ` +
	`until [ -s pids ]; do sleep 0.02; done; `

// survivors counts the processes of the family that still exist.
func (f *fixture) survivors() string {
	count := 0
	for _, pid := range strings.Fields(f.read("pids"))[:3] {
		if _, err := os.Stat("/proc/" + pid); err == nil {
			count++
		}
	}
	return fmt.Sprint(count)
}

func TestNoProcessOutlastsItsJob(t *testing.T) {
	t.Parallel()
	for how, want := range map[string]string{"exit": "completed 1", "cancel": "cancelled 1", "stop": "ready 0", "kill": ""} {
		t.Run(how, func(t *testing.T) {
			f := setUp(t, ", lease => '6 s'")
			script := `trap 'echo TERM >signal' TERM; ` + family + `wait; exit 0`
			if how == "exit" {
				script = family
			} else if how == "kill" {
				script = "kill -STOP $PPID; " + script
			} else if how == "cancel" {
				script = `kill -STOP $PPID; trap 'kill -STOP $PPID; echo TERM >signal' TERM; ` + family + `wait`
			}
			id := f.enqueueScript(script, "")
			worker := f.start(append([]string{"--stop-after", "0"}, shell...)...)
			f.awaitFile("pids", ".")
			switch how {
			case "cancel":
				query("jobq.cancel(" + id + ")")
				f.awaitFile("signal", "TERM")
			case "stop":
				f.stop(worker)
			case "kill":
				must(0, worker.Process.Kill())
				f.await("0", f.survivors)
			}
			f.awaitOutcome(id, want)
			f.equal("survivors", f.survivors(), 0)
			const said = `has left the process "s` // sleep, or the sh that becomes it
			f.equal("the worker says so", strings.Contains(f.read("log"), said), how == "exit")
			lines := query("SELECT string_agg(line #>> '{}', '') FROM jobq.job_log(" + id + ")")
			f.equal("the job says so", strings.Contains(lines, said), how == "exit")
		})
	}
}

// In the leader of a group, setsid forks. Only the arguments show in advance that a command runs it.
func TestCommandThatBeginsASession(t *testing.T) {
	const (
		forked = "delayed 1 setsid has ended before a process"
		// A daemon begins its session without an exec, and a detached program with one.
		daemon   = `perl -MPOSIX -e 'fork and exit; setsid; open F, ">left"; sleep 100'; `
		detached = `setsid sh -c 'echo >left; exec sleep 100' & `
		left     = `until [ -e left ]; do sleep 0.01; done; `
	)
	for name, c := range map[string]struct{ command, job, want string }{
		"direct":       {"setsid ./job", "exit 3", "delayed 1 exit status 3"},
		"wrapped":      {"env /usr/bin/setsid ./job", detached + left + "echo 7", "completed 1 7"},
		"script_short": {"./script", "exit 3", forked},
		"script_long":  {"./script", "sleep 100", forked},
		"wait":         {"./script --wait", "exit 3", "delayed 1 exit status 3"},
		"wait_daemon":  {"./script --wait", "sleep 100 & " + daemon + left, "completed 1"},
		"inside_short": {"./multicall", "exit 3", forked},
		"inside_long":  {"./multicall", "sleep 100", forked},
		"background":   {"./job", detached + left, "completed 1"},
	} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, "")
			f.write("job", "#!/bin/sh\n"+c.job)
			f.write("script", "#!/bin/sh\nexec setsid $1 ./job")
			// This looks like busybox setsid, which not each machine has.
			f.write("multicall", "#!/bin/sh\nln -s $(command -v setsid) busybox; exec ./busybox ./job setsid x")
			id := f.enqueue("{}", "")
			f.drain(append([]string{"--"}, strings.Fields(c.command)...)...)
			f.awaitOutcome(id, c.want)
		})
	}
}

// The program timeout creates a process group, and setsid also a session. The guard adopts them
// only when the shell has died.
func TestOtherGroupsGetSIGTERM(t *testing.T) {
	for _, how := range []string{"timeout 100", "setsid"} {
		t.Run(strings.Fields(how)[0], func(t *testing.T) {
			f := setUp(t, ", lease => '6 s'")
			f.write("inner", `trap 'echo TERM >signal; exit' TERM; echo >ready; sleep 100 & wait`)
			id := f.enqueueScript(`trap 'sleep 0.1; exit' TERM; `+how+` sh -c 'trap : TERM; sh inner; :' & wait`, "")
			f.start(shell...)
			f.awaitFile("ready", "\n")
			query("jobq.cancel(" + id + ")")
			f.awaitFile("signal", "TERM")
		})
	}
}

// The shell stands for tini. Its child must get no SIGTERM but the one that it passes on, as USR1.
func TestWrapperPassesOnSIGTERM(t *testing.T) {
	f := setUp(t, ", lease => '6 s'")
	f.env = []string{"JOBQ_RUN_KILL_AFTER=5m"}
	f.write("inner", `trap 'echo TERM >>signals' TERM; trap 'echo USR1 >>signals; exit' USR1; echo >ready; `+
		`while :; do sleep 100 & wait; done`)
	id := f.enqueueScript(`setsid sh inner & trap "sleep 0.1; kill -USR1 $!; wait" TERM; echo >trap; wait`, "")
	f.start(shell...)
	f.awaitFile("ready", "\n")
	f.awaitFile("trap", "\n")
	query("jobq.cancel(" + id + ")")
	f.awaitFile("signals", "USR1")
	f.equal("signals", f.read("signals"), "USR1\n")
}

func TestStoppedCommandGetsSIGTERM(t *testing.T) {
	f := setUp(t, ", lease => '6 s'")
	id := f.enqueueScript(`trap 'echo TERM >signal' TERM; echo $$ >pid; kill -STOP $$`, "")
	f.start(shell...)
	f.awaitFile("pid", "\n")
	f.await("stopped", func() string { return procFile(f.pid("pid"), "status") })
	query("jobq.cancel(" + id + ")")
	f.awaitFile("signal", "TERM")
}

func TestOutputOfAChildThatEndsLater(t *testing.T) {
	f := setUp(t, "")
	f.env = []string{"JOBQ_RUN_LINGERING=5m"}
	id := f.enqueueScript(`(while kill -0 $$ 2>&-; do sleep 0.2; done; echo 7) &`, "")
	f.drain(shell...)
	f.equal("outcome", outcome(id), "completed 1 7")
}

func TestFailureOfAChildThatEndsLater(t *testing.T) {
	f := setUp(t, "")
	f.env = []string{"JOBQ_RUN_LINGERING=5m"}
	early := f.enqueueScript(`(sh -c 'echo $$ >pid; exit 3' &); until [ -s pid ]; do sleep 0.02; done; `+
		`while kill -0 $(cat pid) 2>&-; do sleep 0.02; done`, "")
	late := f.enqueueScript(`(while kill -0 $$ 2>&-; do sleep 0.02; done; exit 3) &`, "")
	f.drain(shell...)
	for _, id := range []string{early, late} {
		lines := query("SELECT string_agg(line #>> '{}', '') FROM jobq.job_log(" + id + ")")
		f.equal("the job says so", strings.Contains(lines, "has then ended with exit status 3"), id == late)
		f.equal("outcome", outcome(id), "completed 1")
	}
}

func TestStopBeforeTheLastChildHasEnded(t *testing.T) {
	for name, stopAfter := range map[string]string{"of_the_worker": "0", "of_all": "100"} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, "")
			f.env = []string{"JOBQ_RUN_LINGERING=5m"}
			id := f.enqueueScript(`sleep 100 & echo $! >child; echo $PPID >guard`, "")
			worker := f.start(append([]string{"--stop-after", stopAfter}, shell...)...)
			f.awaitFile("guard", "\n")
			f.await(fmt.Sprint([]int{f.pid("child")}), func() string { return fmt.Sprint(below(f.pid("guard"))) })
			if name == "of_all" {
				must(0, syscall.Kill(f.pid("guard"), syscall.SIGTERM))
				must(0, syscall.Kill(f.pid("child"), syscall.SIGTERM))
			}
			f.stop(worker)
			f.equal("outcome", outcome(id), "ready 0")
		})
	}
}

// A process that is killed along with others gets SIGSTOP first, so that it can do nothing for them.
func TestKillThatHitsMoreThanTheWorker(t *testing.T) {
	has := func(text string) func(pid, worker int) bool {
		return func(pid, _ int) bool { return strings.Contains(procFile(pid, "cmdline")+procFile(pid, "comm"), text) }
	}
	shares := func(link string) func(pid, worker int) bool {
		return func(pid, worker int) bool { return procLink(pid, link) == procLink(worker, link) }
	}
	for name, hits := range map[string]func(pid, worker int) bool{
		"command":   has("work.sh"),
		"name":      has("job"),
		"guard":     has("guard"),
		"exe":       has("exe"),
		"file":      shares("exe"),
		"directory": shares("cwd"),
		"tree": func(pid, worker int) bool { // the list misses the sleep, as if that had just started
			for _, descendant := range below(worker) {
				if pid == descendant {
					return procFile(pid, "comm") != "sleep\n"
				}
			}
			return false
		},
		"all": func(pid, _ int) bool { return has("job")(pid, 0) || has("guard")(pid, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, "")
			f.write("work.sh", "#!/bin/sh\necho "+reaperOfScript+" >reaper; echo $PPID >guard; "+
				`setsid sh -c '(cd /; exec sleep 100) & echo $! >pid; wait'; exit`)
			f.enqueue("{}", "")
			worker := f.start("--", "./work.sh").Process.Pid
			f.awaitFile("pid", "\n")
			f.await("/ sleep", func() string { return procLink(f.pid("guard"), "cwd") + " " + procFile(f.pid("pid"), "comm") })
			if name == "all" {
				f.awaitGroupIsKnown()
			}
			victims := []int{worker}
			for _, pid := range append([]int{f.pid("reaper")}, below(f.pid("reaper"))...) {
				if hits(pid, worker) {
					victims = append(victims, pid)
				}
			}
			for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
				for _, pid := range victims {
					_ = syscall.Kill(pid, signal) // it can have ended with another
				}
			}
			f.await("true", f.childHasEnded)
		})
	}
}

// awaitGroupIsKnown waits until the guard has a pipe for the group of the process in the file "pid".
func (f *fixture) awaitGroupIsKnown() {
	f.await("3", func() string { // those of the reaper and the command come first
		count := 0
		for _, file := range must(os.ReadDir(fmt.Sprint("/proc/", f.pid("guard"), "/fdinfo"))) {
			_, rest, _ := strings.Cut(procFile(f.pid("guard"), "fdinfo/"+file.Name())+"flags: 0", "flags:")
			if must(strconv.ParseInt(strings.Fields(rest)[0], 8, 64)) == syscall.O_ASYNC|syscall.O_CLOEXEC|syscall.O_WRONLY {
				count++
			}
		}
		return fmt.Sprint(count)
	})
}

// The slot is free only when the reaper has ended a session that began with the guard's last moment.
func TestGuardThatIsKilled(t *testing.T) {
	const last = `setsid sh -c "echo \$\$ >pid; kill -9 -$PPID; exec sleep 100"`
	for name, script := range map[string]string{
		"running":   last + "; exit",
		"lingering": `(while kill -0 $$ 2>&-; do sleep 0.01; done; ` + last + `) &`,
		"ending":    `trap '` + last + `' TERM; while echo 1 >/proc/$PPID/fd/3; do sleep 0.1 & wait; done`,
	} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, "")
			f.env = []string{"JOBQ_RUN_LINGERING=5m"}
			id := f.enqueueScript(script, "")
			f.drain(shell...)
			f.equal("a survivor", procFile(f.pid("pid"), "comm"), "")
			f.equal("outcome", outcome(id), "delayed 1 signal 9 (killed)")
		})
	}
}

func TestOtherJobsOutliveAGuard(t *testing.T) {
	f := setUp(t, "")
	other := f.enqueueScript(`echo >ready; until [ -e go ]; do sleep 0.02; done`, "")
	id := f.enqueueScript(`until [ -e ready ]; do sleep 0.02; done; kill -9 $PPID`, "")
	f.start(append([]string{"--jobs", "2"}, shell...)...)
	f.awaitOutcome(id, "delayed 1 signal 9")
	f.write("go", "")
	f.awaitOutcome(other, "completed 1")
}

func TestReaperThatIsKilled(t *testing.T) {
	f := setUp(t, "")
	id, next := f.enqueueScript(family+`kill -9 `+reaperOfScript+`; wait`, ""), f.enqueueScript(`echo 7`, "")
	f.start(shell...)
	f.awaitOutcome(id, "delayed 1 the command was killed, because the process orphan-reaper has died")
	f.equal("survivors", f.survivors(), 0)
	f.awaitOutcome(next, "completed 1 7")
}

func TestReaperThatIsStopped(t *testing.T) {
	f := setUp(t, "")
	id := f.enqueueScript(`kill -STOP `+reaperOfScript, "")
	f.start(shell...)
	f.awaitOutcome(id, "completed 1")
}

func TestKillOfTheWorkerContinuesAGuard(t *testing.T) {
	f := setUp(t, "")
	f.enqueueScript(`echo `+reaperOfScript+` >pid; echo $PPID >guard; exec sleep 100`, "")
	worker := f.start(shell...)
	f.awaitFile("guard", "\n")
	f.freeze(worker.Process.Pid, f.pid("pid"), f.pid("guard"))
	must(0, syscall.Kill(f.pid("pid"), syscall.SIGKILL))
	must(0, worker.Process.Kill())
	f.write("pid", f.read("guard"))
	f.await("true", f.childHasEnded)
}

// With the longer lease or timeout, the processes would outlast the test.
func TestFrozenWorker(t *testing.T) {
	for name, settings := range map[string]string{
		"lease":   ", lease => '4 s', timeout => '1 hour'",
		"timeout": ", lease => '1 hour', timeout => '8 s'",
	} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, settings)
			worker := f.start(shell...)
			id := f.enqueueScript(`[ -e signal ] && exit; trap 'echo TERM >signal; exit' TERM; `+family+
				fmt.Sprint("kill -STOP ", worker.Process.Pid, "; wait"), "")
			f.awaitFile("signal", "TERM")
			f.await("0", f.survivors)
			f.awaitOutcome(id, "ready 1")
			must(0, worker.Process.Signal(syscall.SIGCONT))
			f.awaitOutcome(id, "completed 2")
		})
	}
}

func TestTimeoutLimitsAnExtendedLease(t *testing.T) {
	f := setUp(t, ", timeout => '6 s'")
	id := f.enqueue("{}", "")
	worker := jobq.NewWorker("", jobq.Queues{f.queue: 1}, jobq.MaxJobs(1))
	jobq.Handle(worker, jobq.Define[any]("*", f.queue), func(ctx context.Context, _ any, job *jobq.Job) (any, error) {
		deadline, _ := job.Deadline()
		for job.LeaseExpiresAt().Sub(deadline) < time.Second && ctx.Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		untilDeadline := time.Until(deadline)
		return timeLeft(job) <= untilDeadline, nil
	})
	must(0, worker.Run(ctx))
	f.equal("outcome", outcome(id), "completed 1 true")
}

// All processes are frozen, as in a paused container. Those of the job must not wake up again.
func TestFrozenGuard(t *testing.T) {
	f := setUp(t, ", lease => '4 s'")
	f.env = []string{"JOBQ_RUN_KILL_AFTER=10ms"}
	f.enqueueScript(`echo `+reaperOfScript+` >reaper; echo $PPID >guard; setsid sh -c 'echo $$ >pid; exec sleep 100'`, "")
	worker := f.start(shell...)
	f.awaitFile("pid", "\n")
	f.awaitGroupIsKnown()
	defer syscall.Kill(f.pid("reaper"), syscall.SIGCONT)
	f.freeze(append([]int{worker.Process.Pid, f.pid("reaper")}, below(f.pid("reaper"))...)...)
	f.await("true", f.childHasEnded)
}

// The job lasts for more than its lease and the time after which the kernel kills a guard.
func TestExtensionsReachTheGuard(t *testing.T) {
	f := setUp(t, ", lease => '4 s'")
	f.env = []string{"JOBQ_RUN_KILL_AFTER=10ms"}
	id := f.enqueueScript(`until [ -e go ]; do sleep 0.05; done`, "")
	f.start(shell...)
	f.await("true", func() string {
		return query("SELECT lease_expires_at > started_at + '10 s' FROM jobq.job(" + id + ")")
	})
	f.write("go", "")
	f.awaitOutcome(id, "completed 1")
}

// The test stands for the worker and the reaper. Its lines are there before the guard starts.
func TestOnlyTheNewestLimitCounts(t *testing.T) {
	for name, want := range map[string]ending{"past": {StartError: errTooLate, Status: killed}, "future": {}} {
		t.Run(name, func(t *testing.T) {
			guard := setUp(t, "").command()
			guard.Args = []string{guardName}
			var ours [copyFD]*os.File
			for fd := lifelineFD; fd < copyFD; fd++ {
				theirs, other, err := os.Pipe()
				must(0, err)
				defer theirs.Close()
				defer other.Close()
				if fd == endingFD {
					theirs, other = other, theirs
				}
				ours[fd], guard.ExtraFiles = other, append(guard.ExtraFiles, theirs)
			}
			older, newest := uptime()+time.Hour, uptime()
			if name == "future" {
				older, newest = newest, older
			}
			must(fmt.Fprint(ours[lifelineFD], commandLine(newMark(), []string{"/bin/true", "true"}, nil),
				strings.Repeat(fmt.Sprintln(int64(older)), 1000), fmt.Sprintln(int64(newest))))
			must(0, guard.Run())
			var got ending
			must(0, json.NewDecoder(ours[endingFD]).Decode(&got))
			if got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		})
	}
}

// The worker is frozen before the command reads, so nothing of the payload can still be with it.
func TestPayloadIsCompleteAtTheStart(t *testing.T) {
	for size, kind := range map[int]string{2: "fifo", 262144: "fifo", 4000000: "regular file"} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			f := setUp(t, ", max_payload_bytes => 8000000")
			f.enqueue(`"`+strings.Repeat("x", size-2)+`"`, "")
			worker := f.start("--", "sh", "-c",
				`echo >ready; until [ -e go ]; do sleep 0.02; done; echo $(stat -Lc %F /dev/stdin; wc -c) >input`)
			f.awaitFile("ready", "\n")
			f.freeze(worker.Process.Pid)
			f.write("go", "")
			f.awaitFile("input", fmt.Sprintln(kind, size))
		})
	}
}

// freeze stops processes.
func (f *fixture) freeze(pids ...int) {
	for _, pid := range pids {
		must(0, syscall.Kill(pid, syscall.SIGSTOP))
		f.await("stopped", func() string { return procFile(pid, "status") })
	}
}

// The guard is frozen before the session begins, so it cannot have told the kernel of that.
func TestOneSurvivorEndsANewSession(t *testing.T) {
	for _, survivor := range []string{"worker", "sentinel", "reaper"} {
		t.Run(survivor, func(t *testing.T) {
			f := setUp(t, "")
			f.enqueueScript(findSentinel+`echo $sentinel >sentinel; echo `+reaperOfScript+` >reaper; echo $PPID >guard; `+
				`until [ -e go ]; do sleep 0.02; done; env -i setsid sh -c 'echo $$ >pid; exec sleep 100'`, "")
			worker := f.start(shell...).Process.Pid
			f.awaitFile("guard", "\n")
			f.freeze(worker, f.pid("reaper"), f.pid("guard"))
			f.write("go", "")
			f.awaitFile("pid", "\n")
			if survivor == "sentinel" {
				f.freeze(f.pid("sentinel"))
			} else {
				must(0, syscall.Kill(f.pid("sentinel"), syscall.SIGKILL))
			}
			if survivor != "reaper" { // else it and the worker stay frozen
				must(0, syscall.Kill(f.pid("reaper"), syscall.SIGKILL))
			}
			must(0, syscall.Kill(f.pid("guard"), syscall.SIGKILL))
			if survivor == "worker" {
				must(0, syscall.Kill(worker, syscall.SIGCONT))
			}
			f.await("true", f.childHasEnded)
		})
	}
}

// reaperOfScript is the process id of the reaper, for a script.
const reaperOfScript = `$(cut -d' ' -f4 /proc/$PPID/stat)`

func TestJobsShareNoFiles(t *testing.T) {
	f := setUp(t, "")
	query("SELECT count(jobq.enqueue($1)) FROM generate_series(1, 40)", f.queue)
	f.drain("--jobs", "8", "--", "sh", "-c", `find /proc/self/fd/ -lname 'pipe:*' -o -lname 'socket:*' -o -lname '/memfd:*' | wc -l`)
	f.equal("kinds", query("SELECT count(DISTINCT result) FROM jobq.jobs WHERE queue = $1", f.queue), 1)
}

func TestEachKindOfCopy(t *testing.T) {
	directory := t.TempDir()
	t.Setenv("TMPDIR", directory)
	t.Setenv("JOBQ_RUN_AS_MAIN", "1")
	for kind, makeCopy := range copiers {
		file := must(tryCopy(makeCopy))
		defer file.Close()
		if _, err := file.WriteAt([]byte{0}, 0); err == nil || file.Truncate(0) == nil {
			t.Error("the copy has changed:", kind)
		}
	}
	if files := must(os.ReadDir(directory)); len(files) > 0 {
		t.Error("a file is left:", files[0].Name())
	}
}

func TestSystemWithLowLimits(t *testing.T) {
	f := setUp(t, ", max_payload_bytes => 8000000")
	large, id := f.enqueue(`"`+strings.Repeat("x", 4000000)+`"`, ""), f.enqueue("{}", "")
	worker := f.command(f.queue, "--until-empty", "--", "echo", "7")
	worker.Path, worker.Args = must(exec.LookPath("prlimit")), append([]string{"prlimit", "--fsize=9999", "--locks=99"}, worker.Args...)
	log := string(must(worker.CombinedOutput()))
	for _, warning := range []string{"cannot run a copy of itself", "ulimit -Hx"} {
		f.equal(warning, strings.Count(log, warning), 1)
	}
	f.awaitOutcome(large, "delayed 1 the payload does not fit into a pipe")
	f.equal("outcome", outcome(id), "completed 1 7")
}

func TestArgumentsReachTheCommand(t *testing.T) {
	f := setUp(t, "")
	args := []string{"", " a\"\n\\", "\xff%s", strings.Repeat("x", 100000), ""}
	f.enqueue("{}", "")
	f.drain(append([]string{"--", "sh", "-c", `printf '%s|' "$@" >args`, "sh"}, args...)...)
	f.equal("arguments", f.read("args"), strings.Join(args, "|")+"|")
}

// pkill -f goes by the order of the ids, so the command ends after its sentinel.
func TestStopByTheNameOfTheCommand(t *testing.T) {
	f := setUp(t, "")
	f.write("work.sh", "#!/bin/sh\ntrap 'exit 0' TERM; sleep 100 & echo $PPID >guard; wait")
	id := f.enqueue("{}", "")
	worker := f.start("--", "./work.sh")
	f.awaitFile("guard", "\n")
	for _, pid := range below(f.pid("guard")) {
		if strings.Contains(procFile(pid, "cmdline"), "work.sh") {
			_ = syscall.Kill(pid, syscall.SIGTERM) // the child can have the name until its exec
		}
	}
	f.stop(worker)
	f.equal("outcome", outcome(id), "ready 0")
}

// pid reads a process id from a file.
func (f *fixture) pid(name string) int { return must(strconv.Atoi(strings.TrimSpace(f.read(name)))) }

// procFile reads a file of a process, and is empty if that is gone.
func procFile(pid int, name string) string {
	text, _ := os.ReadFile(fmt.Sprint("/proc/", pid, "/", name))
	return string(text)
}

func procLink(pid int, name string) string {
	target, _ := os.Readlink(fmt.Sprint("/proc/", pid, "/", name))
	return target
}

func (f *fixture) childHasEnded() string {
	status := procFile(f.pid("pid"), "status")
	return fmt.Sprint(status == "" || strings.Contains(status, "zombie"))
}

func TestStopThatSignalsAllProcesses(t *testing.T) {
	f := setUp(t, ", max_attempts => 1")
	ids := []string{
		f.enqueueScript(`echo $PPID $$ . >$JOBQ_JOB_ID; exec sleep 100`, ""),
		f.enqueueScript(`trap 'exit 0' TERM; echo $PPID $$ . >$JOBQ_JOB_ID; sleep 100 & wait`, ""),
	}
	address := freeAddress("127.0.0.73")
	worker := f.start(append([]string{"--jobs", "2", "--stop-after", "100", "--health", address}, shell...)...)
	for _, id := range ids {
		f.awaitFile(id, ".")
	}
	must(0, worker.Process.Signal(syscall.SIGTERM))
	f.await(`"stopping":true`, func() string {
		response := must(http.Get("http://" + address))
		defer response.Body.Close()
		return string(must(io.ReadAll(response.Body)))
	})
	for _, id := range ids {
		for _, pid := range strings.Fields(f.read(id))[:2] { // the guard, and then the command
			must(0, syscall.Kill(must(strconv.Atoi(pid)), syscall.SIGTERM))
		}
		f.awaitOutcome(id, "ready 0")
	}
}

// The worker gets SIGSTOP, so that it finds the end of the command no later than its own SIGTERM.
func TestStopThatReachesTheWorkerLate(t *testing.T) {
	for name, script := range map[string]string{
		"guard_first":   `kill $PPID; exit 0`,
		"command_first": `kill $$`,
		"child_first":   `sh -c 'kill $$'; exit`,
	} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, ", max_attempts => 1")
			worker := f.start(shell...)
			id := f.enqueueScript(fmt.Sprint("kill -STOP ", worker.Process.Pid, "; echo $PPID >pid; ", script), "")
			f.awaitFile("pid", "\n")
			f.await("true", f.childHasEnded)
			must(0, worker.Process.Signal(syscall.SIGTERM))
			must(0, worker.Process.Signal(syscall.SIGCONT))
			f.awaitOutcome(id, "ready 0")
		})
	}
}

func TestStopThatSignalsChildrenFirst(t *testing.T) {
	for _, status := range []string{"0", "1", "65"} {
		t.Run(status, func(t *testing.T) {
			f := setUp(t, ", max_attempts => 1")
			f.env = []string{"JOBQ_RUN_SIGNAL_LAG=5m"}
			worker := f.start(shell...)
			id := f.enqueueScript(`trap 'exit `+status+`' TERM; echo $PPID >guard; echo $$ >pid; kill $$`, "")
			f.awaitFile("pid", "\n")
			f.await("true", f.childHasEnded)
			must(0, worker.Process.Signal(syscall.SIGSTOP)) // so that no time passes for it
			must(0, syscall.Kill(f.pid("guard"), syscall.SIGTERM))
			must(0, worker.Process.Signal(syscall.SIGTERM))
			must(0, worker.Process.Signal(syscall.SIGCONT))
			f.awaitOutcome(id, "ready 0")
		})
	}
}

// below returns the tree of processes below one, children before their parents, and siblings
// by age. Ids wrap around, so the age is the distance from the id of the parent.
func below(parent int) (pids []int) {
	var children []int
	for _, entry := range must(os.ReadDir("/proc")) {
		pid, _ := strconv.Atoi(entry.Name())
		if strings.Contains(procFile(pid, "status"), fmt.Sprint("\nPPid:\t", parent, "\n")) {
			children = append(children, pid)
		}
	}
	sort.Slice(children, func(i, j int) bool { return uint(children[i]-parent) < uint(children[j]-parent) })
	for _, child := range children {
		pids = append(append(pids, below(child)...), child)
	}
	return pids
}

// A script can take any time from one process to the next. Here the guard has ended before its turn.
func TestSlowStopFromTheLeavesUpwards(t *testing.T) {
	for name, c := range map[string]struct {
		script string
		signal syscall.Signal
	}{
		"trap":        {`trap 'exit 0' TERM; sleep 100 & echo $PPID >pid; wait`, syscall.SIGTERM},
		"failure":     {`trap : HUP; sleep 100 & echo $PPID >pid; wait; exit 65`, syscall.SIGHUP},
		"killed_pipe": {`(echo $PPID >pid; exec sleep 100) | cat`, syscall.SIGKILL},
	} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, ", max_attempts => 1")
			id := f.enqueueScript(c.script, "")
			worker := f.start(shell...)
			f.awaitFile("pid", "\n")
			pids := below(f.pid("pid"))
			f.await(sentinelName, func() string { return procFile(pids[0], "cmdline") })
			for _, pid := range pids {
				_ = syscall.Kill(pid, c.signal) // it can have ended with its child
			}
			f.await("true", f.childHasEnded)
			f.stop(worker)
			f.equal("outcome", outcome(id), "ready 0")
		})
	}
}

// findSentinel sets the variable sentinel of a script.
const findSentinel = `sentinel=$(grep -lsP "^NSpgid:\t$PPID$" /proc/[0-9]*/status | cut -d/ -f3 | grep -vx $PPID); `

func TestSentinelThatIsStopped(t *testing.T) {
	f := setUp(t, "")
	id := f.enqueueScript(findSentinel+`kill -STOP $sentinel`, "")
	f.drain(shell...)
	f.equal("outcome", outcome(id), "completed 1")
}

// A handler would leave the sentinel time to exit with 0 after a signal.
func TestSentinelHasNoHandlers(t *testing.T) {
	f := setUp(t, "")
	f.enqueueScript(findSentinel+`echo $sentinel >pid; exec sleep 100`, "")
	f.start(shell...)
	f.awaitFile("pid", "\n")
	f.await("true", func() string {
		caught := signalsIn(procFile(f.pid("pid"), "status"), "SigCgt")
		return fmt.Sprint(caught(syscall.SIGURG) && // the runtime has begun
			!caught(syscall.SIGTERM) && !caught(syscall.SIGINT) && !caught(syscall.SIGHUP))
	})
}

// signalsIn reads a set of signals from the status of a process.
func signalsIn(status, field string) (has func(syscall.Signal) bool) {
	_, rest, _ := strings.Cut(status, field+":")
	set := must(strconv.ParseUint(strings.Fields(rest)[0], 16, 64))
	return func(s syscall.Signal) bool { return set&(1<<(s-1)) != 0 }
}

// The second job shows when the shorter wait, for a command that was signalled alone, is over.
func TestStopThatIsSlowerThanASecond(t *testing.T) {
	f := setUp(t, "")
	id := f.enqueueScript(`echo $PPID >pid; kill $PPID`, "")
	worker := f.start(append([]string{"--jobs", "2"}, shell...)...)
	f.awaitFile("pid", "\n")
	f.await("true", f.childHasEnded)
	f.awaitOutcome(f.enqueueScript(`kill $$`, ""), "delayed 1 signal 15 (terminated)")
	f.stop(worker)
	f.equal("outcome", outcome(id), "ready 0")
}

func TestEndJustBeforeAStop(t *testing.T) {
	f := setUp(t, "")
	f.env = []string{"JOBQ_RUN_SIGNAL_LAG=1s"}
	id := f.enqueueScript(`echo $$ >pid`, "")
	worker := f.start(append([]string{"--stop-after", "0"}, shell...)...)
	f.awaitFile("pid", "\n")
	f.await("true", func() string { return fmt.Sprint(procFile(f.pid("pid"), "status") == "") })
	f.stop(worker)
	f.equal("outcome", outcome(id), "completed 1")
}

// Each guard takes a second to start, so the fourth job has waited more than a tenth of its timeout.
func TestLongWaitForTheStart(t *testing.T) {
	f := setUp(t, ", timeout => '25 s', max_attempts => 1")
	f.env = []string{"JOBQ_RUN_SLOW_GUARD=1s"}
	ids := []string{f.enqueue("1", ""), f.enqueue("2", ""), f.enqueue("3", ""), f.enqueue("4", "")}
	f.start("--jobs", "4", "--", "true")
	f.awaitFile("log", "Lower --jobs")
	for _, id := range ids {
		f.awaitOutcome(id, "completed 1")
	}
}

func TestNoZombies(t *testing.T) {
	f := setUp(t, "")
	f.env = []string{"JOBQ_RUN_KILL_AFTER=5m"}
	id := f.enqueueScript(`cat /proc/$$/status >status; echo `+reaperOfScript+` >pid`, "")
	worker := f.start(shell...)
	f.awaitOutcome(id, "completed 1")
	for _, s := range []syscall.Signal{syscall.SIGCHLD, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP} {
		f.equal(fmt.Sprint("the command ignores ", s), signalsIn(f.read("status"), "SigIgn")(s), false)
	}
	f.await("[] []", func() string { return fmt.Sprint(below(worker.Process.Pid), below(f.pid("pid"))) })
	f.stop(worker)
	f.equal("the program of the reaper", procLink(f.pid("pid"), "exe"), "")
}

func TestSignalAfterTheEndOfACommand(t *testing.T) {
	f := setUp(t, ", max_attempts => 1")
	// The child answers the SIGTERM that the guard sends when the command has ended.
	id := f.enqueueScript(`(trap 'kill $PPID; exit' TERM; : >ready; sleep 100 & wait) & `+
		`until [ -e ready ]; do sleep 0.01; done`, "")
	f.drain(shell...)
	f.equal("outcome", outcome(id), "completed 1")
}

func TestNoSignalIsStillOnItsWay(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for round := 0; round < 200; round++ {
		got := make(chan os.Signal, 1)
		signal.Notify(got, syscall.SIGWINCH)
		must(0, syscall.Kill(os.Getpid(), syscall.SIGWINCH))
		awaitSignalHandlers()
		status := string(must(os.ReadFile("/proc/self/status")))
		signal.Stop(got)
		if len(got) == 0 || !strings.Contains(status, "ShdPnd:\t0000000000000000") {
			t.Fatal("the signal was missed in round", round)
		}
	}
}

func TestReservedThreadsAreIdle(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	buffer := make([]byte, 1<<20)
	for round := 0; round < 20; round++ {
		reserveThreads(5)
		for _, stack := range strings.Split(string(buffer[:runtime.Stack(buffer, true)]), "\n\n") {
			if strings.Contains(stack, "reserveThreads") && strings.Contains(stack, "locked to thread") {
				t.Fatal("a thread is still in use:\n", stack)
			}
		}
	}
}

func TestTimeoutOfACommand(t *testing.T) {
	f := setUp(t, ", timeout => '1 s'")
	id := f.enqueue("{}", "")
	f.drain("--", "sh", "-c", `trap "" TERM; sleep 100`)
	f.awaitOutcome(id, "delayed 1")
}

func TestCommandThatCannotBeStarted(t *testing.T) {
	f := setUp(t, "")
	id := f.enqueue("{}", "")
	worker := f.start("--max-jobs", "1", "--", "./job") // the released job must not count
	f.awaitFile("log", "takes no jobs: the command ./job cannot be started")
	f.write("job", "#!/no/such/interpreter\n")
	f.awaitFile("log", "names the interpreter")
	f.awaitOutcome(id, "ready 0")
	f.write("job", "#!/bin/sh\n")
	f.awaitOutcome(id, "completed 1")
	f.equal("the end of the worker", worker.Wait(), nil)
}

func TestJobThatEndsItself(t *testing.T) {
	t.Parallel()
	call := func(function, more string) string {
		return `psql -XAtqc "SELECT jobq.` + function + `($JOBQ_JOB_ID, $JOBQ_TOKEN` + more + `)" >/dev/null; `
	}
	suspend := call("suspend", ", 'w'")
	// A second job runs as long as the first, and its lease shows when heartbeats have passed.
	const witness = `until [ -s pid ] && ! kill -0 $(cat pid) 2>/dev/null; do sleep 0.02; done`
	const linger = `lease() { psql -XAtc "SELECT lease_expires_at FROM jobq.job($witness)"; }; ` +
		`for _ in 1 2; do old=$(lease); while [ "$(lease)" = "$old" ]; do sleep 0.2; done; done; `
	for name, c := range map[string]struct{ settings, script, want string }{
		"completed":  {"", call("complete", ", '7'") + linger, "completed 1 7"},
		"fails":      {"", call("complete", ", '7'") + "trap 'exit 1' 0; ", "completed 1 7"},
		"no_history": {", keep_completed => '0'", call("complete", "") + linger, ""},
		"suspended":  {"", suspend + linger, "suspended 0"},
		"at_once":    {"", suspend, "suspended 0"},
		"woken":      {"", suspend + `psql -Xqc "SELECT jobq.signal($JOBQ_JOB_ID, 'w')"; ` + linger, "ready 0"},
	} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, ", lease => '6 s'"+c.settings)
			start := "echo $$ >pid; witness=" + f.enqueueScript(witness, "") + "; "
			id := f.enqueueScript(start+c.script+"echo yes >ended", "")
			f.drain(append([]string{"--jobs", "2", "--max-jobs", "2"}, shell...)...)
			f.equal("the command has ended", f.read("ended"), "yes\n")
			f.equal("warnings", strings.Count(f.read("log"), "WARN"), 0)
			if c.want != "" {
				f.equal("outcome", outcome(id), c.want)
			}
		})
	}
}

func TestLostLeaseEndsTheCommand(t *testing.T) {
	f := setUp(t, ", lease => '6 s'")
	id := f.enqueueScript(family+"wait", "")
	f.start(append([]string{"--max-jobs", "1"}, shell...)...)
	f.awaitFile("pids", ".")
	query("SELECT jobq.end_leases(worker) FROM jobq.job(" + id + ")")
	f.awaitFile("log", "has lost its lease")
	f.await("0", f.survivors)
}

func TestDroppedQueueEndsTheCommand(t *testing.T) {
	f := setUp(t, ", lease => '6 s'")
	f.enqueueScript(family+"wait", "")
	f.start(shell...)
	f.awaitFile("pids", ".")
	query("jobq.drop_queue($1, force => true)", f.queue)
	f.await("0", f.survivors)
}

func TestInterruptedCommandCompletesNothing(t *testing.T) {
	f := setUp(t, "")
	id := f.enqueueScript(`kill -INT $PPID`, "")
	f.drain(shell...)
	f.equal("outcome", outcome(id), "delayed 1 a signal has interrupted the command")
}
