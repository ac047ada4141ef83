package walserver

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/xdg-go/scram"

	"github.com/pghad/pghad/internal/postgres/client"
)

const (
	protocolViolation = "08P01"
	mechanism         = "SCRAM-SHA-256"
	scramIterations   = 4096 // PostgreSQL's default
)

// start negotiates TLS and authenticates the client.
func (c *session) start(ctx context.Context) error {
	_ = c.conn.SetReadDeadline(time.Now().Add(startupTimeout)) // fails only on a closed connection
	for encrypted := false; ; {
		received, err := c.backend.ReceiveStartupMessage()
		if err != nil {
			return err
		}
		switch message := received.(type) {
		case *pgproto3.StartupMessage:
			return c.admit(message, encrypted)
		case *pgproto3.CancelRequest:
			return context.Canceled
		}
		_, wantsTLS := received.(*pgproto3.SSLRequest)
		if !wantsTLS || c.TLS == nil || encrypted {
			if _, err := c.conn.Write([]byte{'N'}); err != nil {
				return err
			}
			continue
		}
		if _, err := c.conn.Write([]byte{'S'}); err != nil {
			return err
		}
		conn := tls.Server(c.conn, c.TLS)
		if err := conn.HandshakeContext(ctx); err != nil {
			return err
		}
		c.use(conn) // also discards any unencrypted data that was read ahead
		encrypted = true
	}
}

func (c *session) admit(message *pgproto3.StartupMessage, encrypted bool) error {
	switch {
	case slices.Contains([]string{"", "false", "off", "no", "0"}, message.Parameters["replication"]):
		return &protocolError{client.CannotConnectNow, "this node is a pghad witness and has no database; connect to another node"}
	case c.TLS != nil && !encrypted:
		return &protocolError{client.NotAdmitted, "the witness accepts only connections that use TLS"}
	case message.ProtocolVersion != pgproto3.ProtocolVersion30:
		c.backend.Send(&pgproto3.NegotiateProtocolVersion{NewestMinorProtocol: pgproto3.ProtocolVersion30})
	}
	if err := c.login(message.Parameters["user"]); err != nil {
		return err
	}
	return c.send(
		&pgproto3.AuthenticationOk{},
		&pgproto3.ParameterStatus{Name: "server_version", Value: c.Store.Snapshot().Version},
		&pgproto3.ParameterStatus{Name: "client_encoding", Value: "UTF8"},
		&pgproto3.ParameterStatus{Name: "integer_datetimes", Value: "on"},
		&pgproto3.ParameterStatus{Name: "standard_conforming_strings", Value: "on"},
		&pgproto3.ParameterStatus{Name: Parameter, Value: "on"},
		&pgproto3.ReadyForQuery{TxStatus: 'I'},
	)
}

// login checks the client's certificate and password.
func (c *session) login(user string) error {
	if conn, encrypted := c.conn.(*tls.Conn); encrypted && c.Certify != nil {
		switch suffices, err := c.Certify(user, conn.ConnectionState().PeerCertificates); {
		case err != nil:
			return &protocolError{client.NotAdmitted, "the witness requires a valid client certificate: " + err.Error()}
		case suffices:
			return nil
		}
	}
	if len(c.Passwords()) == 0 {
		return &protocolError{client.NotAdmitted, "the witness requires the certificate of a node"}
	}
	final, err := c.authenticate()
	if err != nil {
		return err
	}
	if final == "" || user != c.User {
		c.Logger.Warn("password authentication failed", "user", user, "client", c.conn.RemoteAddr().String())
		return &protocolError{client.InvalidPassword, fmt.Sprintf("password authentication failed for user %q", user)}
	}
	c.backend.Send(&pgproto3.AuthenticationSASLFinal{Data: []byte(final)})
	return nil
}

// authenticate performs the SCRAM exchange up to the server's final message, which it returns. The
// result is "" if the password is wrong.
//
// Two passwords are valid while the password is being changed. Their conversations share the salt
// and the nonce, so the client sees a single one.
func (c *session) authenticate() (final string, _ error) {
	conversations, err := c.verifiers.conversations(c.Passwords())
	if err != nil {
		return "", err
	}
	received, err := c.exchange(&pgproto3.AuthenticationSASL{AuthMechanisms: []string{mechanism}}, pgproto3.AuthTypeSASL)
	if err != nil {
		return "", err
	}
	first, ok := received.(*pgproto3.SASLInitialResponse)
	if !ok || first.AuthMechanism != mechanism {
		return "", &protocolError{protocolViolation, "expected authentication with " + mechanism}
	}
	var challenge string
	for _, conversation := range conversations {
		if challenge, err = conversation.Step(string(first.Data)); err != nil {
			return "", &protocolError{protocolViolation, "invalid SCRAM message: " + err.Error()}
		}
	}
	received, err = c.exchange(&pgproto3.AuthenticationSASLContinue{Data: []byte(challenge)}, pgproto3.AuthTypeSASLContinue)
	if err != nil {
		return "", err
	}
	proof, ok := received.(*pgproto3.SASLResponse)
	if !ok {
		return "", &protocolError{protocolViolation, "expected a SCRAM response"}
	}
	for _, conversation := range conversations {
		if reply, err := conversation.Step(string(proof.Data)); err == nil && conversation.Valid() {
			final = reply
		}
	}
	return final, nil
}

func (c *session) exchange(request pgproto3.BackendMessage, authType uint32) (pgproto3.FrontendMessage, error) {
	if err := c.send(request); err != nil {
		return nil, err
	}
	if err := c.backend.SetAuthType(authType); err != nil {
		return nil, err
	}
	return c.backend.Receive()
}

// verifiers caches the SCRAM credentials of the valid passwords, which are slow to compute.
type verifiers struct {
	mu          sync.Mutex // protects the fields below
	passwords   []string
	credentials []scram.StoredCredentials
}

func (v *verifiers) conversations(passwords []string) ([]*scram.ServerConversation, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !slices.Equal(passwords, v.passwords) {
		factors := scram.KeyFactors{Salt: rand.Text(), Iters: scramIterations}
		v.passwords = nil
		v.credentials = nil
		for _, password := range passwords {
			user, err := scram.SHA256.NewClient("", password, "")
			if err != nil { // like libpq, use a password that cannot be normalized as it is
				user, _ = scram.SHA256.NewClientUnprepped("", password, "")
			}
			credentials, err := user.GetStoredCredentialsWithError(factors)
			if err != nil {
				return nil, err
			}
			v.credentials = append(v.credentials, credentials)
		}
		v.passwords = passwords
	}
	var conversations []*scram.ServerConversation
	nonce := rand.Text()
	for _, credentials := range v.credentials {
		server, err := scram.SHA256.NewServer(func(string) (scram.StoredCredentials, error) { return credentials, nil })
		if err != nil {
			return nil, err
		}
		conversations = append(conversations, server.WithNonceGenerator(func() string { return nonce }).NewConversation())
	}
	return conversations, nil
}
