package pgctl

import (
	"context"
	"regexp"
	"strings"
)

// onlySyslog matches the values of log_destination with which the server writes no log file.
var onlySyslog = regexp.MustCompile(`(?i)^[\s",]*(syslog[\s",]*)*$`)

// diagnosticOptions returns command-line options that make a server log to its standard error too,
// if the last start failed without a message that the controller could read.
func (p *server) diagnosticOptions(ctx context.Context) []string {
	if !p.needsMessages.Swap(false) {
		return nil
	}
	destination, err := p.configuredValue(ctx, "log_destination")
	if err != nil || !onlySyslog.MatchString(destination) {
		return nil
	}
	p.log.Info("adding stderr to log_destination to diagnose the failed start")
	return []string{"--log_destination=" + strings.TrimSuffix("stderr,"+destination, ",")}
}
