package main

import (
	"io"
	"os"
	"strings"
	"testing"
	"time"
)

// jobLog returns a job's log lines, joined by "|".
func jobLog(id string) string {
	return query(`SELECT string_agg(line #>> '{}', '|' ORDER BY line_no)
		FROM jobq.job_log($1::text::bigint, max_lines => 100000)`, id)
}

func TestNonResultOutputGoesToJobLog(t *testing.T) {
	numbers := func(count int) string {
		return query("SELECT string_agg(n::text, '|') FROM generate_series(1, $1::int) n", count)
	}
	dots := strings.Repeat(".", 3000)
	for name, c := range map[string]struct{ script, outcome, log string }{
		"result":  {`echo 7; echo note >&2`, "completed 1 7", "note"},
		"failure": {`echo reason; exit 1`, "delayed 1 exit status 1: reason", "reason"},
		"signal":  {`echo last; kill -9 $$`, "delayed 1 signal 9 (killed): last", "last"},
		"large":   {`seq 20000`, cut(strings.ReplaceAll(numbers(20000), "|", "\n")[:65536], ""), numbers(20000)},
		"binary":  {`printf 'a\0b\377'`, cut("a", notText), `a\x00b\xff`},
		// A multi-line error begins with a one-line summary.
		"discard": {
			`printf 'a\nb'; exit 65`,
			"dead 1 exit status 65: a b\nexit status 65: a\nb",
			"a|b",
		},
		"both": {
			`echo reason >&2; printf ` + dots + `; exit 1`,
			"delayed 1 exit status 1: reason " + dots[:2048] +
				"\nexit status 1: reason\n" + dots[:2048],
			"reason|" + dots,
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, "")
			id := f.enqueueScript(c.script, "")
			f.drain(shell...)
			f.equal("job outcome", outcome(id), c.outcome)
			f.equal("job log", jobLog(id), c.log)
			f.equal("oversized stdout is reported",
				strings.Contains(f.read("log"), "ends with: 20000"), name == "large")
		})
	}
}

func TestAbortedCommandOutputIsLogged(t *testing.T) {
	t.Parallel()
	for how, settings := range map[string]string{"cancel": "", "timeout": ", timeout => '20 s'"} {
		t.Run(how, func(t *testing.T) {
			f := setUp(t, settings)
			id := f.enqueueScript(`echo connecting; echo $$ >pid; exec sleep 100`, "")
			f.start(shell...)
			f.awaitFile("pid", "\n")
			if how == "cancel" {
				query("jobq.cancel(" + id + ")")
			}
			f.await("connecting", func() string { return jobLog(id) })
			f.awaitExit()
		})
	}
}

func TestCopyOutputForwardsStdoutAndStderr(t *testing.T) {
	f := setUp(t, "")
	for option, want := range map[string]string{"true": "7\n", "false": ""} {
		id := f.enqueue("{}", "")
		worker := f.command(f.queue, "--until-empty", "--copy-output="+option,
			"--", "sh", "-c", "printf 7; echo remark >&2")
		var stdout strings.Builder
		worker.Stdout = &stdout
		must(0, f.launch(worker).Wait())
		f.equal("stdout", stdout.String(), want)
		f.equal("stderr is copied", strings.Contains(f.read("log"), "remark\n"), option)
		f.equal("job outcome", outcome(id), "completed 1 7")
		f.equal("job log", jobLog(id), "remark")
	}
}

func TestBlockedCopyDoesNotPreventCancellation(t *testing.T) {
	f := setUp(t, "")
	id := f.enqueue("{}", "")
	worker := f.command(f.queue, "--copy-output", "--", "sh", "-c", "echo >ready; seq 1000000")
	must(worker.StdoutPipe())
	f.launch(worker)
	f.awaitFile("ready", "\n")
	query("jobq.cancel(" + id + ")")
	f.awaitOutcome(id, "cancelled 1")
}

func TestBufferedOutputIsReadAfterTheDeadline(t *testing.T) {
	reader, writer, err := os.Pipe()
	must(0, err)
	defer reader.Close()
	defer writer.Close()
	must(writer.WriteString("buffered"))
	must(0, reader.SetReadDeadline(time.Unix(1, 0)))
	if got := string(must(io.ReadAll(&drainingReader{pipe: reader}))); got != "buffered" {
		t.Errorf("ReadAll() = %q, want \"buffered\"", got)
	}
}
