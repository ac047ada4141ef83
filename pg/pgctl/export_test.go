package pgctl

// SelfWriteFinished reports whether the test write of a self-check that timed out has finished.
func (c *Controller) SelfWriteFinished() bool {
	c.selfChecks.mu.Lock()
	defer c.selfChecks.mu.Unlock()
	return c.selfChecks.writing.over()
}
