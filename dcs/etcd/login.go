package etcd

import (
	"context"
	"fmt"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
)

// login manages the auth token. etcd's client is not used for this, because it logs in during
// construction and blocks until a server responds.
type login struct {
	username string
	password func() (string, error) // returns the current password
	auth     pb.AuthClient

	mu       sync.Mutex // guards the fields below
	known    bool       // token is valid, or the server needs none
	token    token
	accepted string // last password that the server accepted
}

// token is an etcd auth token. It is empty if authentication is disabled or no user is configured.
type token string

// attach adds the token to a request. The request keeps that token even if another request replaces
// it.
func (t token) attach(ctx context.Context) context.Context {
	if t == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, string(t))
}

// get returns the token, logging in if necessary. Concurrent callers may each log in, and each gets
// a valid token.
func (l *login) get(ctx context.Context) (token, error) {
	if l.username == "" {
		return "", nil
	}
	if t, known := l.current(); known {
		return t, nil
	}
	password, err := l.password()
	lastAccepted := l.lastAccepted()
	switch {
	case err != nil && lastAccepted == "":
		return "", fmt.Errorf("get password of user %s: %w", l.username, err)
	case err != nil:
		password = lastAccepted
	}
	response, err := l.auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: l.username, Password: password})
	rejected := rpctypes.ErrorDesc(err) == rpctypes.ErrorDesc(rpctypes.ErrGRPCAuthFailed)
	if rejected && lastAccepted != "" && lastAccepted != password {
		// The password was changed locally but not yet on the server.
		password = lastAccepted
		response, err = l.auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: l.username, Password: password})
	}
	switch {
	case err == nil:
		l.set(token(response.Token), password)
		return token(response.Token), nil
	case rpctypes.ErrorDesc(err) == rpctypes.ErrorDesc(rpctypes.ErrGRPCAuthNotEnabled):
		l.set("", "")
		return "", nil
	default:
		return "", err
	}
}

// lastAccepted returns the last password that the server accepted, or "".
func (l *login) lastAccepted() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.accepted
}

// refused reports whether err means that the server no longer accepts the token t. If so, it
// discards the token.
func (l *login) refused(t token, err error) bool {
	if err == nil || l.username == "" {
		return false
	}
	switch rpctypes.ErrorDesc(err) {
	case rpctypes.ErrorDesc(rpctypes.ErrGRPCInvalidAuthToken),
		rpctypes.ErrorDesc(rpctypes.ErrGRPCAuthOldRevision),
		rpctypes.ErrorDesc(rpctypes.ErrGRPCUserEmpty):
	default:
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.token == t {
		l.known = false
	}
	return true
}

func (l *login) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.known = false
}

func (l *login) current() (t token, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.token, l.known
}

func (l *login) set(t token, accepted string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.known = true
	l.token = t
	l.accepted = accepted
}
