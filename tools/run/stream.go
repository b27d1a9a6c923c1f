package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"syscall"
	"time"
	"unicode/utf8"

	"jobq"
)

const (
	maxLogLine    = 4 << 10  // maximum bytes per job log line; longer lines are split
	maxCopiedLine = 32 << 10 // longest line that --copy-output copies in a single write
	maxPipeSize   = 1 << 20  // bytes that a pipe can buffer under Linux's default limit
)

// outputStream forwards a command's stdout or stderr to the job log, and captures its head and
// tail.
type outputStream struct {
	job    *jobq.Job
	copyTo io.Writer // also receives the output

	reader, writer *os.File      // the two ends of the command's output pipe
	done           chan struct{} // closed when all output has been read

	mu        sync.Mutex
	buffering bool // the output is kept out of the job log, because it may become the result
	output    outputCapture
}

// open creates the pipe and starts reading. If open succeeds, the caller must call close.
func (s *outputStream) open() (err error) {
	if s.reader, s.writer, err = os.Pipe(); err != nil {
		return err
	}
	s.done = make(chan struct{})
	go s.readLines()
	return nil
}

// close waits for the remaining output after the command has exited. It returns ctx's error if the
// job is aborted while copyTo is blocked, in which case the output is incomplete.
func (s *outputStream) close(ctx context.Context) error {
	s.writer.Close()
	// A daemon that the command started can hold the pipe open forever.
	_ = s.reader.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
	select {
	case <-s.done:
	case <-ctx.Done():
		if !waitClosed(time.Second, s.done) {
			return ctx.Err()
		}
	}
	return nil
}

// readLines forwards the output line by line, so that concurrent jobs don't interleave partial
// lines in copyTo.
func (s *outputStream) readLines() {
	defer close(s.done)
	defer s.reader.Close()
	lines := bufio.NewScanner(&drainingReader{pipe: s.reader})
	lines.Split(scanLine)
	unterminated := false
	for lines.Scan() {
		line := lines.Bytes()
		s.addLine(line)
		_, _ = s.copyTo.Write(line)
		unterminated = line[len(line)-1] != '\n'
	}
	if unterminated {
		_, _ = io.WriteString(s.copyTo, "\n")
	}
}

func (s *outputStream) addLine(line []byte) {
	if len(s.output.head)+len(line) > maxResultBytes {
		s.stopBuffering()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	_, _ = s.output.Write(line)
	if !s.buffering {
		s.log(line)
	}
}

// stopBuffering flushes the buffered output to the job log. Later output is logged immediately.
func (s *outputStream) stopBuffering() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.buffering {
		s.buffering = false
		for line := range bytes.Lines(s.output.head) {
			s.log(line)
		}
	}
}

func (s *outputStream) log(line []byte) {
	line = bytes.TrimRight(line, "\r\n")
	for len(line) > maxLogLine {
		cut := runeBoundary(line, maxLogLine)
		_ = s.job.Log(string(line[:cut]))
		line = line[cut:]
	}
	_ = s.job.Log(string(line))
}

// scanLine is a bufio.SplitFunc that keeps the newline, and returns very long lines in pieces.
func scanLine(data []byte, atEOF bool) (int, []byte, error) {
	size := bytes.IndexByte(data, '\n') + 1
	switch {
	case size > 0:
	case len(data) > maxCopiedLine:
		size = runeBoundary(data, maxCopiedLine)
	case atEOF && len(data) > 0:
		size = len(data)
	default:
		return 0, nil, nil
	}
	return size, data[:size], nil
}

// runeBoundary returns the offset of the UTF-8 character that contains text[i].
func runeBoundary(text []byte, i int) int {
	for lowest := i - utf8.UTFMax; i > lowest && !utf8.RuneStart(text[i]); {
		i--
	}
	return i
}

// drainingReader reads a non-blocking pipe. Once the read deadline passes, it returns what is still
// buffered in the pipe and then EOF. A plain read would drop that data, and so truncate the result
// whenever the worker falls behind.
type drainingReader struct {
	pipe *os.File
	rest io.Reader
}

func (r *drainingReader) Read(p []byte) (int, error) {
	if r.rest == nil {
		n, err := r.pipe.Read(p)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		raw, err := r.pipe.SyscallConn()
		if err != nil {
			return 0, err
		}
		buffer := make([]byte, maxPipeSize)
		_ = raw.Control(func(fd uintptr) { n, _ = syscall.Read(int(fd), buffer) })
		r.rest = bytes.NewReader(buffer[:max(n, 0)])
	}
	return r.rest.Read(p)
}
