// Package defaults provides defaults for the dependencies that components take from their
// configuration: clocks, a random source and a logger.
package defaults

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/benbjohnson/clock"
)

// Defaults replaces nil arguments with the real clock, wall clock and random source, and a logger
// that discards its output.
func Defaults(clk clock.Clock, wall func() time.Time, random io.Reader, logger *slog.Logger) (
	clock.Clock, func() time.Time, io.Reader, *slog.Logger,
) {
	if clk == nil {
		clk = clock.New()
	}
	if wall == nil {
		wall = func() time.Time { return clk.Now().Round(0) }
	}
	if random == nil {
		random = rand.Reader
	}
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	return clk, wall, random, logger
}

// Nonce returns a random string that distinguishes otherwise equal values from different sources.
func Nonce(random io.Reader) (string, error) {
	var raw [8]byte
	if _, err := io.ReadFull(random, raw[:]); err != nil {
		return "", fmt.Errorf("could not generate nonce: %w", err)
	}
	return hex.EncodeToString(raw[:]), nil
}
