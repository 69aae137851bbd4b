package native

import (
	"net"
	"syscall"
	"unsafe"
)

// Linux defines SIOCOUTQ as TIOCOUTQ, and the package syscall has only that name.
const siocoutq = syscall.TIOCOUTQ

// unacknowledgedBytes returns the length of a TCP socket's send queue.
func unacknowledgedBytes(socket net.Conn) (bytes int64, isKnown bool) {
	tcp, isTCP := socket.(*net.TCPConn)
	if !isTCP {
		return 0, false
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0, false
	}
	var length int32
	var errno syscall.Errno
	err = raw.Control(func(fd uintptr) {
		_, _, errno = syscall.Syscall(syscall.SYS_IOCTL, fd, siocoutq, uintptr(unsafe.Pointer(&length)))
	})
	return int64(length), err == nil && errno == 0
}
