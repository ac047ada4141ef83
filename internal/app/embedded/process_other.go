//go:build !linux

package embedded

import "time"

func setTimerSlack(time.Duration) {}
