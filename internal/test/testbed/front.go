package testbed

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"time"
)

// Front puts an HTTP handler in front of a single-object store until the test ends. Nodes and
// clients that are prepared afterward connect through it. wrap receives the handler that forwards
// requests to the real server.
func (s *Store) Front(tb TB, wrap func(server http.Handler) http.Handler) {
	tb.Helper()
	server, err := url.Parse(s.object.endpoint)
	if err != nil {
		tb.Fatalf("parse the store's address: %v", err)
	}
	listener, err := new(net.ListenConfig).Listen(tb.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatalf("listen for the store proxy: %v", err)
	}
	// The Host header must stay unchanged, because S3 request signatures cover it.
	proxy := httputil.NewSingleHostReverseProxy(server)
	proxy.FlushInterval = -1 // deliver watch events immediately
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	if s.Kind == StoreS3 {
		// MinIO closes the connection after a failed conditional write without announcing it. If the
		// proxy reused the connection, one client's conflict could abort another client's write.
		proxy.Transport = &http.Transport{DisableKeepAlives: true}
	}
	front := &http.Server{Handler: wrap(proxy), ReadHeaderTimeout: time.Minute}
	serve := func() error { return front.Serve(listener) }
	if s.Kind == StoreKubernetes {
		files := s.object.files
		security, err := files.Config()
		if err != nil {
			tb.Fatalf("load the store's certificate: %v", err)
		}
		proxy.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: security.RootCAs, MinVersion: tls.VersionTLS12}, ForceAttemptHTTP2: true}
		serve = func() error { return front.ServeTLS(listener, files.Cert, files.Key) }
	}
	served := make(chan error, 1)
	go func() { served <- serve() }()
	tb.Cleanup(func() {
		closed := front.Close()
		if err := <-served; !errors.Is(err, http.ErrServerClosed) || closed != nil {
			tb.Errorf("store proxy: %v", errors.Join(err, closed))
		}
	})
	s.object.endpoint = server.Scheme + "://" + listener.Addr().String()
	s.Endpoints = []string{s.object.endpoint}
	if s.Kind == StoreKubernetes {
		if err := s.KubernetesUser(s.object.user); err != nil {
			tb.Fatalf("%v", err)
		}
	}
}
