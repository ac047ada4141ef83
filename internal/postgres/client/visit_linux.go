package client

import (
	"errors"
	"net"
	"syscall"
)

// backendPID returns the PID of the backend of a new connection, which PostgreSQL itself reports only
// after the login. The backend declines an SSLRequest, and the kernel identifies the sender of that reply.
func backendPID(connection net.Conn) (int, error) {
	if counted, ok := connection.(*countedConn); ok {
		connection = counted.socket
	}
	conn, ok := connection.(*net.UnixConn)
	if !ok {
		return 0, nil
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, err
	}
	// If the system does not support the option, the PID stays unknown.
	_ = raw.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_PASSCRED, 1) })
	if _, err := conn.Write(sslRequest); err != nil {
		return 0, err
	}
	reply := make([]byte, 1)
	control := make([]byte, syscall.CmsgSpace(syscall.SizeofUcred))
	_, size, _, _, err := conn.ReadMsgUnix(reply, control) //nolint:dogsled // only the control message matters
	if err != nil {
		return 0, err
	}
	if reply[0] != 'N' { // an error, which the postmaster has sent itself
		return 0, errors.New("postmaster did not start a backend")
	}
	messages, err := syscall.ParseSocketControlMessage(control[:size])
	if err != nil || len(messages) == 0 {
		return 0, err
	}
	sender, err := syscall.ParseUnixCredentials(&messages[0])
	if err != nil {
		return 0, err
	}
	return int(sender.Pid), nil
}
