package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// shell is a command that runs the payload as a shell script, so each job can behave differently.
var shell = []string{"--", "sh", "-c", `eval "$(sed 's/^"//; s/"$//; s/\\\(.\)/\1/g')"`}

func (f *fixture) enqueueScript(script, options string) string {
	return f.enqueue(query("to_jsonb($1::text)", script), options)
}

func TestCommandExitStatusAndOutputDetermineOutcome(t *testing.T) {
	f := setUp(t, "")
	want := map[string]string{}
	for script, outcome := range map[string]string{
		`true`:                                   `completed 1`,
		`echo text`:                              `completed 1 "text\n"`,
		`echo [12345678901234567890123.10]`:      `completed 1 [12345678901234567890123.10]`,
		`printf 'a\0b\377'`:                      cut("a", notText),
		`printf 'ab\377'`:                        cut("ab", notText),
		`echo 12345e7`:                           `completed 1 "12345e7\n"`,
		`echo -0`:                                `completed 1 "-0\n"`,
		`echo [1e-07]`:                           `completed 1 [0.0000001]`,
		`echo [1e999999]`:                        `completed 1 "[1e999999]\n"`,
		`printf '[{"a":1,"a":2}]'`:               `completed 1 "[{\"a\":1,\"a\":2}]"`,
		`printf '{"a":{"a":"a"},"b":["a","a"]}'`: `completed 1 {"a": {"a": "a"}, "b": ["a", "a"]}`,
		`printf %s '"\ud83d"'`:                   `completed 1 "\"\\ud83d\""`,
		`printf %s '"\ud83d\ude00\ufffd"'`:       "completed 1 \"😀\uFFFD\"",
		`printf %65535sé`:                        cut(strings.Repeat(" ", 65535), ""),
		`printf %s '"\u0000"'`:                   `completed 1 "\"\\u0000\""`,
		`printf %s '"\\u0000"'`:                  `completed 1 "\\u0000"`,
		`echo 1e999999`:                          `completed 1 "1e999999\n"`,
		`printf %65536s`:                         `completed 1 "` + strings.Repeat(" ", 65536) + `"`,
		`printf %65537s`:                         cut(strings.Repeat(" ", 65536), ""),
		`exec >&- 2>&-; sleep 0.1; exit 4`:       `delayed 1 exit status 4`,
		`echo no >&2; exit 65`:                   `dead 1 exit status 65: no`,
		`printf 'a%9000s' | tr ' ' . >&2; false`: `delayed 1 exit status 1: ` + strings.Repeat(".", 2048),
		`kill $$`:                                `delayed 1 signal 15 (terminated)`,
		`kill -9 $$`:                             `delayed 1 signal 9 (killed)`,
		`x=$(kill -TERM -$$); sleep 100`:         `delayed 1 signal 15 (terminated)`,
		`trap '' TERM; kill -TERM -$$`:           `completed 1`,
		`cd /proc/$$/fd; ls 3 4 5 6 2>&-; true`:  `completed 1`,
		`trap '' TERM; kill 0; echo 1`:           `completed 1 1`,
		`kill $PPID; echo 1`:                     `completed 1 1`,
	} {
		want[f.enqueueScript(script, "")] = outcome
	}
	f.drain(append([]string{"--jobs", "4"}, shell...)...)
	for id := range want {
		f.equal(query("SELECT payload FROM jobq.job("+id+")"), outcome(id), want[id])
	}
}

// cut returns the outcome of a job whose output was cut after start.
func cut(start, because string) string {
	return fmt.Sprintf(`completed 1 {"output": %q, "jobq_dropped": "the output was cut after %d bytes%s"}`,
		start, len(start), because)
}

func TestJobCompletesAndSaysThatItsOutputWasDropped(t *testing.T) {
	f := setUp(t, ", max_payload_bytes => 1024")
	want := map[string]string{}
	f.enqueue("null", "")
	token := query("SELECT job_id || ', ' || token FROM jobq.dequeue($1, lease => '1 hour')", f.queue)
	batch := query("jobq.open_batch($1)", f.queue)
	for script, reason := range map[string]string{
		"printf %5000s":  "it is too large (5002 bytes as JSON)",
		"printf %65537s": "the output was cut after 65536 bytes",
	} {
		child := query("(jobq.spawn("+token+`, $1,
			jsonb_build_array(jsonb_build_object('payload', $1::text))))[1]`, script)
		for _, id := range []string{
			child, f.enqueueScript(script, ""), f.enqueueScript(script, ", batch => "+batch),
		} {
			want[id] = `completed 1 {"jobq_dropped": "` + reason
		}
	}
	tagged := query("(jobq.spawn("+token+`, 'tagged', jsonb_build_array(jsonb_build_object(
		'payload', $1::text))))[1]`, `echo '{"jobq_type": "Map", "value": 1}'`)
	want[tagged] = `completed 1 {"jobq_dropped": "result has an object with just the keys`
	f.start(shell...)
	for id := range want {
		f.awaitOutcome(id, want[id])
	}
}

func TestCommandGetsLargeHeadersOrDoesNotRun(t *testing.T) {
	f := setUp(t, "")
	enqueue := func(size int) string {
		return f.enqueueScript(`echo ${#JOBQ_HEADERS}`,
			fmt.Sprintf(", headers => jsonb_build_object('k', repeat('x', %d))", size-len(`{"k": ""}`)))
	}
	fits, tooLarge := enqueue(maxHeadersBytes), enqueue(maxHeadersBytes+1)
	f.drain(shell...)
	f.equal("job outcome", outcome(fits), fmt.Sprint("completed 1 ", maxHeadersBytes))
	f.awaitOutcome(tooLarge, "dead 1 the job's headers")
}

func TestCommandReceivesPayloadAndEnvironment(t *testing.T) {
	f := setUp(t, "")
	f.env = []string{"JOBQ_SECRET=aHVzaA==", "JOBQ_NAME=inherited", "JOBQ_HEADERS=inherited", "NODE_CHANNEL_FD=3"}
	odd := f.enqueue(`{"z":1.10,"a":["é\t\n<",123456789012345678901234567890]}`,
		`, name => $3, group_key => $4, headers => '{"k": "v"}'`, "$(x) é\nWARN", "a=b\nc")
	plain := f.enqueue("null", "")
	f.drain("--", "sh", "-c", `cat >$JOBQ_JOB_ID.in; printf %s "$JOBQ_QUEUE|$JOBQ_NAME|$JOBQ_GROUP_KEY|`+
		`$JOBQ_ATTEMPT|$JOBQ_MAX_ATTEMPTS|$JOBQ_HEADERS|$JOBQ_SECRET$NODE_CHANNEL_FD|$0" >$JOBQ_JOB_ID.env; false`, "--url")
	f.equal("command stdin", f.read(odd+".in"), query("SELECT payload FROM jobq.job("+odd+")"))
	f.equal("command stdin", f.read(plain+".in"), "null")
	f.equal("command environment",
		f.read(odd+".env"), t.Name()+"|$(x) é\nWARN|a=b\nc|1|25|{\"k\": \"v\"}||--url")
	f.equal("command environment", f.read(plain+".env"), t.Name()+"|||1|25|{}||--url")
	f.equal("the job name is escaped in the log",
		strings.Contains(f.read("log"), `é\nWARN) failed on attempt`), true)
}

func TestUnreadLargePayloadDoesNotBlockJob(t *testing.T) {
	f := setUp(t, ", max_payload_bytes => 8000000")
	id := f.enqueue(`"`+strings.Repeat("x", 4000000)+`"`, "")
	f.drain("--", "true")
	f.equal("job outcome", outcome(id), "completed 1")
}

func TestStderrGoesToJobLog(t *testing.T) {
	f := setUp(t, "")
	id := f.enqueueScript(`(printf 'a\0\n\n.'; printf %3000s | sed 's/ /é/g') >&2`, "")
	flood := f.enqueueScript(`head -c 20000000 /dev/zero | tr '\0' x >&2`, "")
	f.drain(shell...)
	f.equal("job log line lengths",
		query(`SELECT array_agg(length(line #>> '{}') ORDER BY line_no) FROM jobq.job_log(`+id+`)`),
		"{5,0,2048,953}")
	f.equal("outcome after flooding stderr", outcome(flood), "completed 1")
}

// JSON escapes each "<" to six bytes, so these jobs log faster than the server can store the
// output. f.drain() checks that the worker's memory usage stays bounded.
func TestLogBacklogThrottlesClaims(t *testing.T) {
	f := setUp(t, "")
	for range 30 {
		f.enqueueScript(`head -c 1000000 /dev/zero | tr '\0' '<' >&2`, "")
	}
	f.drain(shell...)
}

// family starts two children that hold the output pipes. One of them ignores SIGTERM.
const family = `sleep 100 & sh -c 'trap "" TERM; echo $0 $$ . >pids; exec sleep 100' "$$ $!" & ` +
	`until [ -s pids ]; do sleep 0.02; done; `

// survivors counts how many processes from the family script are still running.
func (f *fixture) survivors() string {
	count := 0
	for _, pid := range strings.Fields(f.read("pids"))[:3] {
		if isRunning(must(strconv.Atoi(pid))) {
			count++
		}
	}
	return fmt.Sprint(count)
}

func TestNoProcessOutlivesItsJob(t *testing.T) {
	t.Parallel()
	for how, want := range map[string]string{
		"exit":            "completed 1",
		"cancel":          "cancelled 1",
		"stop":            "ready 0",
		"kill_worker":     "",
		"kill_supervisor": "delayed 1 jobq-supervisor died",
	} {
		t.Run(how, func(t *testing.T) {
			f := setUp(t, "")
			script := `echo $PPID >supervisor; trap 'exit 0' TERM; ` + family
			if how != "exit" {
				script += "wait"
			}
			if how == "stop" {
				f.env = []string{"JOBQ_RUN_KILL_AFTER=10ms"} // a stopping worker waits only briefly
			}
			id := f.enqueueScript(script, "")
			worker := f.start(append([]string{"--stop-after", "0"}, shell...)...)
			f.awaitFile("pids", ".")
			switch how {
			case "cancel":
				query("jobq.cancel(" + id + ")")
			case "stop":
				f.stop(worker)
			case "kill_worker":
				must(0, worker.Process.Kill())
			case "kill_supervisor":
				must(0, syscall.Kill(f.pid("supervisor"), syscall.SIGKILL))
			}
			f.awaitOutcome(id, want)
			f.await("0", f.survivors)
			f.equal("leftover processes are logged",
				strings.Contains(jobLog(id), "left running"), how == "exit")
		})
	}
}

// The child process gets its grace period even though the command itself exits immediately.
func TestKillingWorkerDuringGracePeriodKillsChildren(t *testing.T) {
	f := setUp(t, "")
	f.env = []string{"JOBQ_RUN_KILL_AFTER=5m"}
	f.write("child", `trap 'sleep 0.2; echo TERM >signal' TERM; echo $$ >pid; `+
		`for _ in $(seq 100); do sleep 1; done`)
	id := f.enqueueScript(`sh child & wait`, "")
	worker := f.start(shell...)
	f.awaitFile("pid", "\n")
	query("jobq.cancel(" + id + ")")
	f.awaitFile("signal", "TERM")
	must(0, worker.Process.Kill())
	f.awaitExit()
}

// daemon starts a process that leaves the job's process group, and keeps the output pipes open
// until the file "daemon" is removed.
const daemon = `setsid sh -c 'echo >daemon; while [ -e daemon ]; do sleep 0.1; done' & ` +
	`until [ -e daemon ]; do sleep 0.02; done; `

func TestDaemonDoesNotBlockItsJob(t *testing.T) {
	f := setUp(t, "")
	id := f.enqueueScript(daemon+"printf 7", "")
	f.start(shell...)
	f.awaitOutcome(id, "completed 1 7")
}

func TestWorkerReapsOrphansAsPID1(t *testing.T) {
	f := setUp(t, "")
	unshare := []string{"unshare", "--map-root-user", "--pid", "--kill-child"}
	if err := exec.Command("env", append(unshare, "true")...).Run(); err != nil {
		t.Skip("cannot create a PID namespace:", err)
	}
	worker := f.command(f.queue, "--", "sh", "-c", daemon)
	worker.Path, worker.Args = must(exec.LookPath("unshare")), append(unshare, worker.Args...)
	if os.Getuid() == 0 {
		// In a user namespace, root could not reach a socket that belongs to the server's user.
		worker.Args = slices.Delete(worker.Args, 1, 2)
	}
	f.launch(worker)
	f.awaitOutcome(f.enqueue("{}", ""), "completed 1")
	pid := childrenOf(worker.Process.Pid)[0]
	must(0, os.Remove(filepath.Join(f.dir, "daemon")))
	f.await("[]", func() string { return fmt.Sprint(childrenOf(pid)) })
	must(0, syscall.Kill(pid, syscall.SIGTERM))
	f.equal("worker exit error", worker.Wait(), nil)
}

func TestSupervisorStartsAfterBinaryIsReplaced(t *testing.T) {
	f := setUp(t, "")
	worker := f.command(append([]string{f.queue}, shell...)...)
	installed := filepath.Join(f.dir, "jobq-run")
	must(0, exec.Command("cp", worker.Path, installed).Run())
	worker.Path = installed
	f.launch(worker)
	id := f.enqueueScript(`[ /proc/$PPID/exe -ef jobq-run ] && cat /proc/$PPID/comm`, "")
	f.awaitOutcome(id, `completed 1 "jobq-supervisor\n"`)
	f.write("jobq-run", "#!/bin/false\n")
	f.awaitOutcome(f.enqueueScript("echo 7", ""), "completed 1 7")
}

func TestChildOutputIsCapturedAfterCommandExits(t *testing.T) {
	f := setUp(t, "")
	f.env = []string{"JOBQ_RUN_LINGERING=5m"}
	id := f.enqueueScript(`(while kill -0 $$ 2>&-; do sleep 0.2; done; echo 7) &`, "")
	f.drain(shell...)
	f.equal("job outcome", outcome(id), "completed 1 7")
}

// Freeze the worker before the command reads stdin, to prove that the payload was written up front.
func TestPayloadIsWrittenBeforeCommandStarts(t *testing.T) {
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

// freeze sends SIGSTOP to a process and waits until it has stopped.
func (f *fixture) freeze(pid int) {
	must(0, syscall.Kill(pid, syscall.SIGSTOP))
	f.await("stopped", func() string { return procFile(pid, "status") })
}

func TestFileDescriptorsDoNotLeakBetweenJobs(t *testing.T) {
	f := setUp(t, "")
	query("SELECT count(jobq.enqueue($1)) FROM generate_series(1, 40)", f.queue)
	f.drain("--jobs", "8", "--", "sh", "-c", `find /proc/self/fd/ -lname 'pipe:*' -o -lname 'socket:*' -o -lname '/memfd:*' | wc -l`)
	f.equal("distinct file descriptor counts",
		query("SELECT count(DISTINCT result) FROM jobq.jobs WHERE queue = $1", f.queue), 1)
}

func TestFileSizeLimitFailsOnlyLargePayloads(t *testing.T) {
	f := setUp(t, ", max_payload_bytes => 8000000")
	large, id := f.enqueue(`"`+strings.Repeat("x", 4000000)+`"`, ""), f.enqueue("{}", "")
	worker := f.command(f.queue, "--until-empty", "--", "echo", "7")
	worker.Path, worker.Args = must(exec.LookPath("prlimit")), append([]string{"prlimit", "--fsize=9999"}, worker.Args...)
	must(worker.CombinedOutput())
	f.awaitOutcome(large, "delayed 1 the payload is too large for a pipe")
	f.equal("job outcome", outcome(id), "completed 1 7")
}

func TestArgumentsReachTheCommand(t *testing.T) {
	f := setUp(t, "")
	args := []string{"", " a\"\n\\", "\xff%s", strings.Repeat("x", 100000), ""}
	f.enqueue("{}", "")
	f.drain(append([]string{"--", "sh", "-c", `printf '%s|' "$@" >args`, "sh"}, args...)...)
	f.equal("arguments", f.read("args"), strings.Join(args, "|")+"|")
}

// pid reads a process ID from a file.
func (f *fixture) pid(name string) int { return must(strconv.Atoi(strings.TrimSpace(f.read(name)))) }

// procFile returns the contents of /proc/<pid>/<name>, or "" if the process no longer exists.
func procFile(pid int, name string) string {
	text, _ := os.ReadFile(fmt.Sprint("/proc/", pid, "/", name))
	return string(text)
}

func isRunning(pid int) bool {
	status := procFile(pid, "status")
	return status != "" && !strings.Contains(status, "zombie")
}

// awaitExit waits for the "pid" file to be written, and then for that process to exit.
func (f *fixture) awaitExit() {
	f.Helper()
	f.awaitFile("pid", "\n")
	f.await("false", func() string { return fmt.Sprint(isRunning(f.pid("pid"))) })
}

func TestServiceWideSIGTERMReleasesKilledJobs(t *testing.T) {
	f := setUp(t, ", max_attempts => 1")
	want := map[string]string{}
	for onSignal, outcome := range map[string]string{
		"-":          "ready 0",
		"kill -9 $$": "ready 0",
		"exit 143":   "ready 0",
		"exit 0":     "completed 1",
		"exit 1":     "dead 1 exit status 1",
	} {
		script := `trap '` + onSignal + `' TERM; sleep 100 & echo $PPID -$$ . >$JOBQ_JOB_ID; wait`
		want[f.enqueueScript(script, "")] = outcome
	}
	address := freeAddress("127.0.0.73")
	worker := f.start(append([]string{"--jobs", "5", "--stop-after", "100", "--health", address}, shell...)...)
	for id := range want {
		f.awaitFile(id, ".")
	}
	must(0, worker.Process.Signal(syscall.SIGTERM))
	f.await(`"stopping":true`, func() string {
		response := must(http.Get("http://" + address))
		defer response.Body.Close()
		return string(must(io.ReadAll(response.Body)))
	})
	for id := range want {
		for _, pid := range strings.Fields(f.read(id))[:2] { // the supervisor, then the process group
			must(0, syscall.Kill(must(strconv.Atoi(pid)), syscall.SIGTERM))
		}
		f.awaitOutcome(id, want[id])
	}
}

func TestSIGQUITStopsGracefully(t *testing.T) {
	f := setUp(t, ", max_attempts => 1")
	f.env = []string{"JOBQ_RUN_SIGNAL_LAG=5m"}
	killed := f.enqueueScript(`echo $PPID >pid; exit 131`, "") // how a shell reports SIGQUIT
	running := f.enqueueScript(`echo $PPID >supervisor; until [ -e finish ]; do sleep 0.05; done`, "")
	worker := f.start(append([]string{"--jobs", "2", "--stop-after", "100"}, shell...)...)
	f.awaitExit()
	f.awaitFile("supervisor", "\n")
	must(0, syscall.Kill(f.pid("supervisor"), syscall.SIGQUIT))
	must(0, worker.Process.Signal(syscall.SIGQUIT))
	f.awaitOutcome(killed, "ready 0")
	f.write("finish", "")
	f.equal("worker exit error", worker.Wait(), nil)
	f.equal("job outcome", outcome(running), "completed 1")
}

func TestJobIsReleasedIfCommandIsSignaledBeforeWorker(t *testing.T) {
	f := setUp(t, ", max_attempts => 1")
	f.env = []string{"JOBQ_RUN_SIGNAL_LAG=5m"}
	id := f.enqueueScript(`echo $PPID >pid; kill $$`, "")
	worker := f.start(shell...)
	f.awaitExit()
	f.stop(worker)
	f.equal("job outcome", outcome(id), "ready 0")
}

// Reaching --max-jobs must not be treated as a shutdown while the last job is running. If it were,
// a crashing job would be released without using an attempt, and retried forever.
func TestCrashAtMaxJobsLimitUsesAttempt(t *testing.T) {
	f := setUp(t, "")
	id := f.enqueueScript(`kill -9 $$`, "")
	f.drain(append([]string{"--max-jobs", "1"}, shell...)...)
	f.equal("job outcome", outcome(id), "delayed 1 signal 9 (killed)")
}

// childrenOf returns a process's children, including zombies.
func childrenOf(parent int) (children []int) {
	for _, entry := range must(os.ReadDir("/proc")) {
		pid, _ := strconv.Atoi(entry.Name())
		if strings.Contains(procFile(pid, "status"), fmt.Sprint("\nPPid:\t", parent, "\n")) {
			children = append(children, pid)
		}
	}
	return children
}

// signalsIn parses a signal mask, such as SigIgn, from the contents of /proc/<pid>/status.
func signalsIn(status, field string) (has func(syscall.Signal) bool) {
	_, rest, _ := strings.Cut(status, field+":")
	set := must(strconv.ParseUint(strings.Fields(rest)[0], 16, 64))
	return func(s syscall.Signal) bool { return set&(1<<(s-1)) != 0 }
}

func TestGracePeriodMarksJobWithOneAttemptDead(t *testing.T) {
	f := setUp(t, ", max_attempts => 1")
	id := f.enqueueScript(`trap 'exit 0' TERM; sleep 100 & echo >started; wait`, "")
	worker := f.start(append([]string{"--stop-after", "0"}, shell...)...)
	f.awaitFile("started", "\n")
	f.stop(worker)
	f.awaitOutcome(id, "dead 1 the worker's shutdown grace period ended")
	f.awaitOutcome(id, "--stop-after")
}

func TestCommandExitJustBeforeShutdownCompletesJob(t *testing.T) {
	f := setUp(t, "")
	f.env = []string{"JOBQ_RUN_LINGERING=5m"}
	id := f.enqueueScript(`sleep 100 & echo $$ >pid`, "")
	worker := f.start(append([]string{"--stop-after", "0"}, shell...)...)
	f.awaitFile("pid", "\n")
	f.await("true", func() string { return fmt.Sprint(procFile(f.pid("pid"), "status") == "") })
	f.stop(worker)
	f.equal("job outcome", outcome(id), "completed 1")
}

func TestWorkerLeavesNoZombies(t *testing.T) {
	f := setUp(t, "")
	id := f.enqueueScript(`cat /proc/$$/status >status`, "")
	worker := f.start(shell...)
	f.awaitOutcome(id, "completed 1")
	for _, s := range []syscall.Signal{syscall.SIGCHLD, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP} {
		f.equal(fmt.Sprint("the command ignores ", s), signalsIn(f.read("status"), "SigIgn")(s), false)
	}
	f.await("[]", func() string { return fmt.Sprint(childrenOf(worker.Process.Pid)) })
}

func TestTimeoutKillsCommand(t *testing.T) {
	f := setUp(t, ", timeout => '1 s'")
	id := f.enqueue("{}", "")
	f.drain("--", "sh", "-c", `trap "" TERM; sleep 100`)
	f.awaitOutcome(id, "delayed 1")
}

func TestTimeoutIsNotLoggedAsALostLease(t *testing.T) {
	f := setUp(t, ", timeout => '5 s', lease => '1 min'")
	f.enqueue("{}", "")
	f.drain("--", "sleep", "100")
	f.equal("the timeout is logged", strings.Contains(f.read("log"), "timed out"), true)
	f.equal("a lost lease is logged", strings.Contains(f.read("log"), "lost its lease"), false)
}

func TestCommandStartFailurePausesWorker(t *testing.T) {
	f := setUp(t, "")
	id := f.enqueue("{}", "")
	// The job is released when the command fails to start, which must not count toward --max-jobs.
	worker := f.start("--max-jobs", "1", "--", "./job")
	f.awaitFile("log", "is paused: cannot start command ./job")
	f.write("job", "#!/no/such/interpreter\n")
	f.awaitFile("log", "check the interpreter")
	f.awaitOutcome(id, "ready 0")
	f.write("job", "#!/bin/sh\n")
	f.awaitOutcome(id, "completed 1")
	f.equal("worker exit error", worker.Wait(), nil)
}

func TestCommandCanFinishJobInSQL(t *testing.T) {
	t.Parallel()
	call := func(function, more string) string {
		return `psql -XAtqc "SELECT jobq.` + function + `($JOBQ_JOB_ID, $JOBQ_TOKEN` + more + `)" >/dev/null; `
	}
	suspend := call("suspend", ", 'w'")
	// A second job, the witness, runs alongside the job under test. We watch its lease expiry time
	// to tell when the worker has sent a heartbeat.
	const witness = `until [ -s pid ] && ! kill -0 $(cat pid) 2>/dev/null; do sleep 0.02; done`
	const linger = `lease() { psql -XAtc "SELECT lease_expires_at FROM jobq.job($witness)"; }; ` +
		`for _ in 1 2; do old=$(lease); while [ "$(lease)" = "$old" ]; do sleep 0.2; done; done; `
	for name, c := range map[string]struct{ settings, script, want string }{
		"completed":          {"", call("complete", ", '7'") + linger, "completed 1 7"},
		"complete_then_fail": {"", call("complete", ", '7'") + "trap 'exit 1' 0; ", "completed 1 7"},
		"no_history":         {", keep_completed => '0'", call("complete", "") + linger, ""},
		"suspended":          {"", suspend + linger, "suspended 0"},
		"suspend_and_exit":   {"", suspend, "suspended 0"},
		"woken":              {"", suspend + `psql -Xqc "SELECT jobq.signal($JOBQ_JOB_ID, 'w')"; ` + linger, "ready 0"},
	} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, ", lease => '6 s'"+c.settings)
			start := "echo $$ >pid; witness=" + f.enqueueScript(witness, "") + "; "
			id := f.enqueueScript(start+c.script+"echo yes >ended", "")
			f.drain(append([]string{"--jobs", "2", "--max-jobs", "2"}, shell...)...)
			f.equal("marker showing that the command ran to completion", f.read("ended"), "yes\n")
			f.equal("warnings", strings.Count(f.read("log"), "WARN"), 0)
			if c.want != "" {
				f.equal("job outcome", outcome(id), c.want)
			}
		})
	}
}

func TestLostLeaseKillsCommand(t *testing.T) {
	f := setUp(t, ", lease => '6 s'")
	id := f.enqueueScript(family+"wait", "")
	f.start(append([]string{"--max-jobs", "1"}, shell...)...)
	f.awaitFile("pids", ".")
	query("SELECT jobq.end_leases(worker) FROM jobq.job(" + id + ")")
	f.awaitFile("log", "lost its lease")
	f.await("0", f.survivors)
}

func TestDroppingQueueKillsCommand(t *testing.T) {
	f := setUp(t, ", lease => '6 s'")
	f.enqueueScript(family+"wait", "")
	f.start(shell...)
	f.awaitFile("pids", ".")
	query("jobq.drop_queue($1, force => true)", f.queue)
	f.await("0", f.survivors)
}
