package member

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"os"
	"time"

	"go.etcd.io/etcd/server/v3/embed"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
)

// retention is how long old states of the records are kept. They are not read.
const retention = "1h"

// errParent says that the agent has ended, and the member with it.
var errParent = errors.New("the agent has ended")

// Run is the hidden command member: it serves as the member that cfg describes
// until parent, its standard input, ends. A member without data takes a place among the
// others first, see settle.
func Run(ctx context.Context, cfg *config.Config, parent io.Reader, logger *slog.Logger) error {
	if cfg.DCS.Type != config.StoreEmbedded {
		return errors.New("member is for pghad's own use, where dcs.type is embedded")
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
	go func() { // ends with the process
		_, _ = io.Copy(io.Discard, parent) // whatever ends it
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
			leave(server)
		}
		return nil // that is why
	case err != nil:
		return fmt.Errorf("start the member of the embedded store: %w", err)
	}
	return serve(ctx, cfg, server, logger)
}

// start starts the member on its data. One that has none tries until it has a place: a
// store that was made a moment ago accepts no member yet.
func start(ctx context.Context, cfg *config.Config, settings *embed.Config, logger *slog.Logger) (*embed.Etcd, error) {
	for {
		if err := takeRestored(cfg); err != nil {
			return nil, err
		}
		there, err := hasData(cfg.DCS.Embedded.DataDir)
		if err == nil && !there {
			err = settle(ctx, cfg, settings, logger)
		}
		if errors.Is(err, errRestored) {
			continue
		}
		if err != nil {
			return nil, err
		}
		settings.ForceNewCluster = there && wantsRepair(cfg)
		server, err := embed.StartEtcd(settings)
		if err == nil && settings.ForceNewCluster {
			go repaired(ctx, cfg, server.Server, logger)
		}
		if err == nil {
			return server, nil
		}
		if has, unread := hasData(cfg.DCS.Embedded.DataDir); there || has || unread != nil {
			return nil, err
		}
		logger.DebugContext(ctx, "the member of the embedded store tries again to join", "error", err)
		if err := timectx.Pause(ctx, settleEvery); err != nil {
			return nil, err
		}
	}
}

// serve lets the member serve until ctx ends.
func serve(ctx context.Context, cfg *config.Config, server *embed.Etcd, logger *slog.Logger) error {
	promoted, stop := context.WithCancel(ctx)
	defer stop()
	go promote(promoted, server.Server, logger)
	go avoidPrimary(promoted, cfg, server.Server, logger)
	repair := make(chan struct{})
	go awaitRepair(promoted, cfg, server.Server, repair)
	select {
	case <-repair:
		leave(server)
		return errors.New("member of the embedded store: an operator has it go on alone, or with restored records")
	case <-ctx.Done():
	case err := <-server.Err():
		server.Close()
		return leaveRemoved(ctx, cfg, uint64(server.Server.MemberID()), err)
	case <-server.Server.StopNotify(): // a member that was removed learns it so
		server.Close()
		return leaveRemoved(ctx, cfg, uint64(server.Server.MemberID()), errors.New("it has stopped by itself"))
	}
	leave(server)
	return nil
}

// closePatience is how long a member waits for those who watch it. They go to another one
// only when the connection ends, which would take etcd 7 s: too long for an agent that was
// killed, whose next life needs the ports before its lease is over.
const closePatience = time.Second

// leave ends a member, which hands its leadership over before. What is left after
// closePatience ends with the process.
func leave(server *embed.Etcd) {
	server.Server.Stop()
	closed := make(chan struct{})
	go func() {
		server.Close()
		close(closed)
	}()
	select {
	case <-closed:
	case <-time.After(closePatience):
	}
}

// etcdConfig is what the member is in etcd's terms. Where it has data, that says who the
// members are; settle says it for one that has none.
func etcdConfig(cfg *config.Config) (*embed.Config, error) {
	c := cfg.DCS.Embedded
	client, err := url.Parse(c.Listen)
	if err != nil {
		return nil, cfg.Problem("dcs.embedded.listen", err.Error()) // has been checked
	}
	peer, err := url.Parse(c.Members[cfg.Node])
	if err != nil {
		return nil, cfg.Problem("dcs.embedded.members", err.Error()) // has been checked
	}
	settings := embed.NewConfig()
	settings.Name = cfg.Node
	settings.Dir = c.DataDir
	settings.ListenClientUrls, settings.AdvertiseClientUrls = []url.URL{*client}, []url.URL{*client}
	settings.ListenPeerUrls, settings.AdvertisePeerUrls = []url.URL{*peer}, []url.URL{*peer}
	settings.InitialCluster = cfg.Node + "=" + c.Members[cfg.Node]
	settings.InitialClusterToken = cfg.Namespace + "/" + cfg.Cluster
	settings.AutoCompactionRetention = retention
	settings.LogLevel = "warn"
	settings.LogOutputs = []string{"stderr"}
	if cfg.Log.Format != "json" {
		settings.LogFormat = "console"
	}
	if files := cfg.DCS.TLS; !files.IsZero() {
		for _, info := range []*struct{ cert, key, ca *string }{
			{&settings.ClientTLSInfo.CertFile, &settings.ClientTLSInfo.KeyFile, &settings.ClientTLSInfo.TrustedCAFile},
			{&settings.PeerTLSInfo.CertFile, &settings.PeerTLSInfo.KeyFile, &settings.PeerTLSInfo.TrustedCAFile},
		} {
			*info.cert, *info.key, *info.ca = files.CertFile, files.KeyFile, files.CAFile
		}
		mutual := files.CAFile != ""
		settings.ClientTLSInfo.ClientCertAuth, settings.PeerTLSInfo.ClientCertAuth = mutual, mutual
	}
	return settings, nil
}
