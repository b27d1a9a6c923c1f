package main

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// errLargePayload is the fault of one job, so the worker goes on with others.
var errLargePayload = errors.New("the payload is too large for a pipe and could not be written " +
	"to a temporary file")

// maxPipePayload is the default of max_payload_bytes. Larger pipes would use up the quota of pipe(7).
const maxPipePayload = 256 << 10

// payloadStdin returns a standard input that already has all of a payload. If the worker wrote it while
// the command reads, a kill of the worker would look like the end of the payload.
//
// As for a here document of bash, that is a pipe if it can hold so much, and else a file without a
// name. Some programs and security modules only work with a pipe.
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
	if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) { // no fault of this job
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
