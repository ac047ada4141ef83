package journal

// Former returns the retired data of the node, newest last.
func (n *Node) Former() ([]Former, error) {
	return n.data.List()
}
