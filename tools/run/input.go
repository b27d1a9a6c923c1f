package main

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// errLargePayload fails only the affected job, and does not pause the worker.
var errLargePayload = errors.New("the payload is too large for a pipe and could not be written " +
	"to a temporary file")

// maxPipePayload matches the default max_payload_bytes. Larger pipes would exhaust the per-user
// quota described in pipe(7).
const maxPipePayload = 256 << 10

// payloadStdin returns a file to use as the command's stdin, preloaded with the whole payload. If
// we streamed the payload and the worker was killed, the command would mistake truncation for a
// normal EOF.
//
// As with a bash here document, this is a pipe if the payload fits, and otherwise an anonymous
// file. Pipes are preferred because some programs and security modules require one.
func payloadStdin(payload []byte) (*os.File, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer writer.Close()
	fd := int(writer.Fd())
	if len(payload) <= maxPipePayload {
		resizePipe(fd, len(payload))
	}
	_ = syscall.SetNonblock(fd, true)
	if written, _ := syscall.Write(fd, payload); written == len(payload) {
		return reader, nil
	}
	reader.Close()
	file, err := createMemoryFile("payload")
	if err != nil {
		if file, err = os.CreateTemp("", "payload"); err == nil {
			_ = os.Remove(file.Name())
		}
	}
	if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) { // not the job's fault
		return nil, err
	} else if err == nil {
		_, err = file.WriteAt(payload, 0)
	}
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("%w: %v", errLargePayload, err)
	}
	return file, nil
}
