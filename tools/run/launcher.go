package main

// One process, the launcher, starts all guards of a worker, and it is no descendant of the worker.
// Many programs stop a service by signalling its tree of processes, children first and at any pace.
// A command that exits with 0 then looks as if it had finished. So they must find only the worker.

import (
	"encoding/gob"
	"errors"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

const (
	launcherName = "jobq-launcher"
	startWithin  = 5 * time.Second // A launcher or a new guard that takes longer is given up.
)

// launch asks for a guard. It follows one byte that carries the files of the guard.
type launch struct{ Args, Env []string }

// launcher is the connection of a worker to its launcher. Only one goroutine may use it at a time.
type launcher struct{ socket *net.UnixConn }

// send asks for a guard, and first starts a launcher if there is none, or if it has been killed.
// The answer comes through the file endingFD. After an error, no guard starts.
func (l *launcher) send(request launch, files []*os.File) error {
	if l.socket != nil && l.write(request, files) == nil {
		return nil
	}
	if err := l.start(); err != nil {
		return err
	}
	return l.write(request, files)
}

func (l *launcher) write(request launch, files []*os.File) error {
	var fds []int
	for _, file := range files {
		fds = append(fds, int(file.Fd()))
	}
	_ = l.socket.SetWriteDeadline(time.Now().Add(startWithin))
	_, _, err := l.socket.WriteMsgUnix([]byte{0}, syscall.UnixRights(fds...), nil)
	if err == nil {
		err = gob.NewEncoder(l.socket).Encode(request)
	}
	if err != nil {
		l.close()
	}
	return err
}

// close lets the launcher end, so that the next request gets a new one.
func (l *launcher) close() {
	l.socket.Close()
	l.socket = nil
}

// start starts a launcher through a process that ends at once.
func (l *launcher) start() error {
	// No other goroutine starts a process, which could inherit the sockets before they are marked.
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	syscall.CloseOnExec(fds[0])
	syscall.CloseOnExec(fds[1])
	ours, theirs := os.NewFile(uintptr(fds[0]), "launcher"), os.NewFile(uintptr(fds[1]), "worker")
	defer ours.Close()
	defer theirs.Close()
	if err := startAndForget(ownCommand([]string{launcherName, "detach"}, environment(nil), theirs)); err != nil {
		return err
	}
	l.socket, err = unixConn(ours)
	return err
}

// serveLaunches is the launcher. Its standard input is the socket, and it returns when the worker
// has ended. With first, it only starts the real launcher. The worker learns of a failure because
// the socket closes.
func serveLaunches(first bool) {
	if first {
		_ = startAndForget(ownCommand([]string{launcherName}, os.Environ(), os.Stdin))
		return
	}
	signal.Notify(make(chan os.Signal, 1), stopSignals...)
	socket, err := unixConn(os.Stdin)
	for err == nil {
		err = launchNext(socket)
	}
}

// launchNext waits for a request, and starts its guard. It returns an error if none can follow.
func launchNext(socket *net.UnixConn) error {
	control := make([]byte, syscall.CmsgSpace(guardFiles*4))
	_, size, _, _, err := socket.ReadMsgUnix(make([]byte, 1), control)
	if err != nil {
		return err
	}
	messages, _ := syscall.ParseSocketControlMessage(control[:size])
	var files []*os.File
	for i := range messages {
		fds, _ := syscall.ParseUnixRights(&messages[i])
		for _, fd := range fds {
			file := os.NewFile(uintptr(fd), "pipe")
			defer file.Close()
			files = append(files, file)
		}
	}
	var request launch
	if len(files) != guardFiles || gob.NewDecoder(socket).Decode(&request) != nil {
		return errors.New("the request is incomplete")
	}
	process := ownCommand(append([]string{guardName}, request.Args...), request.Env, files[0])
	process.Stdout, process.Stderr, process.ExtraFiles = files[1], files[2], files[3:]
	if err := startAndForget(process); err != nil {
		failed := beginning{Error: syscall.EINVAL} // as for a variable that package exec refuses
		errors.As(err, &failed.Error)
		report(files[endingFD], failed)
	}
	return nil
}

// startAndForget starts a process, and lets the kernel reap all children of this one. If the worker
// is the init of a container, those include each orphan.
func startAndForget(process *exec.Cmd) error {
	signal.Ignore(syscall.SIGCHLD)
	if err := process.Start(); err != nil {
		return err
	}
	return process.Process.Release()
}

// ownCommand runs this program. In a session of its own, it gets neither Ctrl-C nor a signal for
// the worker's group.
func ownCommand(args, env []string, stdin *os.File) *exec.Cmd {
	return &exec.Cmd{
		Path: ownProgram(), Args: args, Env: env, Stdin: stdin,
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
}

func unixConn(file *os.File) (*net.UnixConn, error) {
	conn, err := net.FileConn(file)
	socket, _ := conn.(*net.UnixConn)
	return socket, err
}
