//go:build !linux

package member

import "time"

func setTimerSlack(time.Duration) {}
