package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"syscall"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
)

// These checks come before pghad check, whose advice to choose another port init and join cannot
// follow.

func checkAPIPort(ctx context.Context, cfg *config.Config) error {
	host, _ := cfg.Postgres.Reached()
	listen, _ := cfg.API.Addresses(host)
	return checkFixedPort(ctx, listen)
}

func checkServerPort(ctx context.Context, cfg *config.Config) error {
	host, _ := cfg.Postgres.Reached()
	return checkFixedPort(ctx, net.JoinHostPort(host, strconv.Itoa(cfg.Postgres.Port)))
}

// checkFixedPort returns an error if address is in use. It leaves other problems to pghad check.
func checkFixedPort(ctx context.Context, address string) error {
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	if err == nil {
		return listener.Close()
	}
	if !errors.Is(err, syscall.EADDRINUSE) {
		return nil
	}
	return &outcomeError{code: ExitUsage, err: fmt.Errorf("%s is already in use; "+
		"unless it belongs to another cluster, stop the program that uses it; %s", address, setup.OneClusterPerHost)}
}
