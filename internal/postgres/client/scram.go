package client

import (
	"context"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/xdg-go/stringprep"
)

// verifierPrefix is the prefix of a SCRAM verifier as stored by PostgreSQL.
const verifierPrefix = "SCRAM-SHA-256$"

// scramVerifier computes the SCRAM verifier that PostgreSQL stores for a password; see RFC 5803.
func scramVerifier(password string, iterations int, salt []byte) (string, error) {
	salted, err := pbkdf2.Key(sha256.New, normalize(password), salt, iterations, sha256.Size)
	if err != nil {
		return "", fmt.Errorf("could not compute SCRAM verifier for the replication password: %w", err)
	}
	sign := func(text string) []byte {
		mac := hmac.New(sha256.New, salted)
		mac.Write([]byte(text))
		return mac.Sum(nil)
	}
	stored := sha256.Sum256(sign("Client Key"))
	encode := base64.StdEncoding.EncodeToString
	return verifierPrefix + strconv.Itoa(iterations) + ":" + encode(salt) + "$" + encode(stored[:]) + ":" + encode(sign("Server Key")), nil
}

// IsVerifierOf reports whether password matches a stored SCRAM verifier.
func IsVerifierOf(verifier, password string) bool {
	rest, isSCRAM := strings.CutPrefix(verifier, verifierPrefix)
	if !isSCRAM {
		return false
	}
	parameters, _, _ := strings.Cut(rest, "$")
	count, text, _ := strings.Cut(parameters, ":")
	iterations, errCount := strconv.Atoi(count)
	salt, errSalt := base64.StdEncoding.DecodeString(text)
	if errCount != nil || errSalt != nil || iterations < 1 {
		return false
	}
	own, err := scramVerifier(password, iterations, salt)
	return err == nil && hmac.Equal([]byte(own), []byte(verifier))
}

// PasswordLiteral returns the password literal for CREATE ROLE or ALTER ROLE. It normally contains
// only the SCRAM verifier, so that the password cannot appear in logs or statement statistics. A
// password with characters outside printable ASCII is sent as is, because the server must normalize
// it with SASLprep.
func PasswordLiteral(password string) string {
	salt := make([]byte, 16)
	_, _ = rand.Read(salt) // never fails
	verifier, err := scramVerifier(password, 4096, salt)
	if err != nil || strings.ContainsFunc(password, func(r rune) bool { return r < ' ' || r > '~' }) {
		return QuoteLiteral(password)
	}
	return QuoteLiteral(verifier)
}

// normalize applies SASLprep as PostgreSQL does, which uses an invalid password as it is.
func normalize(password string) string {
	if prepared, err := stringprep.SASLprep.Prepare(password); err == nil && prepared != "" {
		return prepared
	}
	return password
}

// Connect is like pgconn.ConnectConfig, but accepts the same passwords as libpq. For SCRAM, pgx uses
// a successor of SASLprep that keeps characters such as µ and ².
func Connect(ctx context.Context, config *pgconn.Config) (*pgconn.PgConn, error) {
	prepared := config.Copy()
	prepared.Password = normalize(config.Password)
	conn, err := pgconn.ConnectConfig(ctx, prepared)
	if SQLState(err) == InvalidPassword && prepared.Password != config.Password {
		return pgconn.ConnectConfig(ctx, config) // An MD5 password is not normalized.
	}
	return conn, err
}
