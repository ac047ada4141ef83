package api

import (
	"embed"
	"net/http"
	"path"
	"strings"
	"time"
)

// pageFiles contains the web UI, which uses this node's /patroni, /cluster, /why and /events.
//
//go:embed page
var pageFiles embed.FS

// pagePolicy restricts the web UI to this server and prevents other sites from framing it.
const pagePolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// pageRoutes returns the handlers for the web UI at /ui and for its assets.
func pageRoutes() map[string]http.HandlerFunc {
	routes := map[string]http.HandlerFunc{
		"/ui/": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "../ui") // relative, because a reverse proxy may add a prefix
			w.WriteHeader(http.StatusPermanentRedirect)
		},
	}
	files, err := pageFiles.ReadDir("page")
	if err != nil { // the files are embedded, so this cannot fail
		panic("api: " + err.Error())
	}
	for _, file := range files {
		content, err := pageFiles.ReadFile(path.Join("page", file.Name()))
		if err != nil {
			panic("api: " + err.Error())
		}
		route := "/ui/" + file.Name()
		if file.Name() == "index.html" {
			route = "/ui"
		}
		routes[route] = func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Security-Policy", pagePolicy)
			w.Header().Set("Referrer-Policy", "no-referrer")
			http.ServeContent(w, r, file.Name(), time.Time{}, strings.NewReader(string(content)))
		}
	}
	return routes
}
