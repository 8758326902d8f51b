package fault

import (
	"context"
	"fmt"
	"strconv"
	"strings"
)

// blockPortScript is a shell script that adds firewall rules to a node. They drop packets to the port $2 of the
// protocol $1, for the node and its pods, if they come from one of the networks $3, $4 and so on.
const blockPortScript = `protocol=$1 port=$2; shift 2
nft add table inet rollcall_e2e || exit 1
for hook in input forward; do
	nft add chain inet rollcall_e2e "$hook" "{ type filter hook $hook priority -300; }" || exit 1
	for from in "$@"; do nft add rule inet rollcall_e2e "$hook" ip saddr "$from" "$protocol" dport "$port" drop || exit 1; done
done`

// BlockPort blocks a port of a node and its pods for packets from the given networks, such as
// 10.0.0.0/8. The protocol is tcp or udp.
func BlockPort(ctx context.Context, f Injector, node, protocol string, port int, from ...string) error {
	out, err := f.RunOnNode(ctx, node, append([]string{"sh", "-c", blockPortScript, "sh", protocol, strconv.Itoa(port)}, from...)...)
	if err != nil {
		return fmt.Errorf("closing %s port %d of %s: %w: %s", protocol, port, node, err, strings.TrimSpace(out))
	}
	return nil
}

// UnblockPorts removes all blocks that BlockPort added to a node.
func UnblockPorts(ctx context.Context, f Injector, node string) error {
	out, err := f.RunOnNode(ctx, node, "sh", "-c", "nft delete table inet rollcall_e2e 2>/dev/null || true")
	if err != nil {
		return fmt.Errorf("opening the ports of %s: %w: %s", node, err, strings.TrimSpace(out))
	}
	return nil
}
