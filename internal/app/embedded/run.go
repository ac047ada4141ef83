package embedded

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"os"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/server/v3/embed"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
)

// retention is how long etcd keeps old revisions. pghad never reads them.
const retention = "1h"

// batchInterval is how often etcd saves applied writes to its database file. The default of 100 ms
// wakes an idle member needlessly. A write is durable before that, because it is in etcd's log.
const batchInterval = 500 * time.Millisecond

// errParent is the cancellation cause when the agent has exited.
var errParent = errors.New("the agent has exited")

// Run implements the hidden member command. It runs the member until the parent reader, which is
// the standard input of the process, is closed. A member without data first bootstraps or joins a
// cluster; see bootstrapOrJoin.
func Run(ctx context.Context, cfg *config.Config, parent io.Reader, logger *slog.Logger) error {
	if cfg.DCS.Type != config.StoreEmbedded {
		return errors.New("the member command is internal to pghad and requires dcs.type embedded")
	}
	settings, err := etcdConfig(cfg)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(cfg.DCS.Embedded.DataDir, 0o700); err != nil {
		return cfg.Problem("dcs.embedded.data_dir", err.Error())
	}
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	go func() { // runs until the process exits
		_, _ = io.Copy(io.Discard, parent) // EOF and errors both mean that the agent is gone.
		end(errParent)
	}()
	stopped, err := countCrashes(ctx, cfg, logger)
	if err != nil {
		return err
	}
	err = startAndServe(ctx, cfg, settings, logger)
	stopped() // not deferred, because it must not run during a panic
	return err
}

// startAndServe runs the member until ctx is done or the member fails.
func startAndServe(ctx context.Context, cfg *config.Config, settings *embed.Config, logger *slog.Logger) error {
	server, err := start(ctx, cfg, settings, logger)
	switch {
	case ctx.Err() != nil:
		if server != nil {
			shutdown(server)
		}
		return nil // Any error was caused by the cancellation.
	case err != nil:
		return fmt.Errorf("could not start the embedded etcd member: %w", err)
	}
	return serve(ctx, cfg, server, logger)
}

// start starts the member. A member without data retries until it has joined, because a newly
// created cluster rejects membership changes at first.
func start(ctx context.Context, cfg *config.Config, settings *embed.Config, logger *slog.Logger) (*runningMember, error) {
	// The loop reports an error. A repair starts a store of its own, so it needs no check.
	if there, _ := hasData(cfg.DCS.Embedded.DataDir); there && !wantsRepair(cfg) {
		if err := newCopyCheck(cfg).beforeStart(ctx, logger); err != nil {
			return nil, err
		}
	}
	for {
		if err := installRestored(cfg); err != nil {
			return nil, err
		}
		there, err := hasData(cfg.DCS.Embedded.DataDir)
		if err == nil && !there {
			err = bootstrapOrJoin(ctx, cfg, settings, logger)
		}
		if errors.Is(err, errRestored) {
			continue
		}
		if err != nil {
			return nil, err
		}
		settings.ForceNewCluster = wantsRepair(cfg) && (there || settings.InitialCluster == onlyMember(cfg))
		server, err := startEtcd(ctx, cfg, settings, logger)
		if err == nil && settings.ForceNewCluster {
			go finishRepair(ctx, cfg, server.Server, logger)
		}
		if err == nil {
			return server, nil
		}
		if has, unread := hasData(cfg.DCS.Embedded.DataDir); there || has || unread != nil {
			return nil, err
		}
		logger.DebugContext(ctx, "embedded etcd member could not join; retrying", "error", err)
		if err := timectx.Pause(ctx, pollInterval); err != nil {
			return nil, err
		}
	}
}

// serve runs the member until ctx is canceled, the member fails or turns out to be a copy, or a
// repair or restore is requested.
func serve(ctx context.Context, cfg *config.Config, server *runningMember, logger *slog.Logger) error {
	background, stop := context.WithCancel(ctx)
	defer stop()
	go promote(background, server.Server, logger)
	go followMembership(background, cfg, server, logger)
	go func() {
		if err := followMoves(background, cfg, server.Server); err != nil {
			logger.ErrorContext(ctx, "could not apply the addresses from pghad readdress to the embedded etcd", "error", err)
		}
	}()
	go moveLeaderOffPrimary(background, cfg, server.Server, logger)
	go removeSurplusMembers(background, cfg, server.Server, logger)
	go reclaimSpace(background, cfg, server.Server, logger)
	repair := make(chan struct{})
	go awaitRepair(background, cfg, server.Server, repair)
	original := make(chan string, 1)
	go server.copies.watch(background, original)
	select {
	case url := <-original:
		stop()
		shutdown(server)
		return errors.Join(errCopy, discardCopy(ctx, cfg, url, logger))
	case <-repair:
		stop() // The tasks read the server's database, which shutdown closes.
		shutdown(server)
		return errors.New("embedded etcd member is restarting for a requested repair or restore")
	case <-ctx.Done():
	case err := <-server.failed:
		stop()
		server.Close()
		return handleUnexpectedStop(ctx, cfg, uint64(server.Server.MemberID()), err)
	case <-server.Server.StoppingNotify(): // This is how a member learns that it was removed.
		stop()
		server.Close()
		return handleUnexpectedStop(ctx, cfg, uint64(server.Server.MemberID()), errors.New("the server stopped unexpectedly"))
	}
	shutdown(server)
	return nil
}

// closeTimeout limits how long a shutdown waits for clients with open watches. Such clients switch
// to another member only when the connection closes, which etcd delays for 7 s. That is too long
// after an agent was killed, because the next agent needs the ports before the lease expires.
const closeTimeout = time.Second

// shutdown stops the member, which first transfers its etcd leadership. Connections that are still
// open after closeTimeout are closed when the process exits.
func shutdown(server *runningMember) {
	// The transfer cannot finish if the other members are stopping too, and etcd would wait for 7 s.
	waitAtMost(transferTimeout, func() { _ = server.Server.TryTransferLeadershipOnShutdown() })
	server.Server.HardStop()
	waitAtMost(closeTimeout, server.Close)
}

// waitAtMost runs f in a goroutine, and returns when f has returned or the timeout has passed.
func waitAtMost(timeout time.Duration, f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
	case <-time.After(timeout):
	}
}

// etcdConfig returns the member's etcd configuration. A member with data reads the list of members
// from its data. For a member without data, bootstrapOrJoin adds that list to the configuration.
func etcdConfig(cfg *config.Config) (*embed.Config, error) {
	c := cfg.DCS.Embedded
	client, err := url.Parse(c.Listen)
	if err != nil {
		return nil, cfg.Problem("dcs.embedded.listen", err.Error()) // already validated
	}
	peer, err := url.Parse(c.Members[cfg.Node])
	if err != nil {
		return nil, cfg.Problem("dcs.embedded.members", err.Error()) // already validated
	}
	settings := embed.NewConfig()
	settings.Name = cfg.Node
	settings.Dir = c.DataDir
	settings.ListenClientUrls = []url.URL{*client}
	settings.AdvertiseClientUrls = []url.URL{*client}
	settings.ListenPeerUrls = []url.URL{*peer}
	settings.AdvertisePeerUrls = []url.URL{*peer}
	settings.InitialCluster = onlyMember(cfg)
	settings.InitialClusterToken = cfg.Namespace + "/" + cfg.Cluster
	settings.AutoCompactionRetention = retention
	settings.QuotaBackendBytes = quota
	settings.BackendBatchInterval = batchInterval
	settings.ZapLoggerBuilder = embed.NewZapLoggerBuilder(etcdLogger(cfg.Log.Format, os.Stderr))
	if files := cfg.DCS.TLS; !files.IsZero() {
		for _, info := range []*transport.TLSInfo{&settings.ClientTLSInfo, &settings.PeerTLSInfo} {
			info.CertFile = files.CertFile
			info.KeyFile = files.KeyFile
			info.TrustedCAFile = files.CAFile
			info.ClientCertAuth = files.CAFile != ""
		}
		// etcd would also compare a peer's certificate with the source address of its connection, which
		// the kernel chooses and which differs on a host with several addresses. That check protects
		// nothing here, because the client port accepts the same certificate from any address.
		settings.PeerTLSInfo.SkipClientSANVerify = true
	}
	return settings, nil
}
