package installation

import "testing"

// Without a reservation, 40 random networks of 128 would nearly always include one twice.
func TestInstallationsGetDifferentNetworksBeforeTheyListen(t *testing.T) {
	isTaken := map[int]bool{}
	for range 40 {
		network, err := reserveFreeNetwork(0, 0, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(network.release)
		if isTaken[network.secondOctet] {
			t.Fatalf("two installations got the network 127.%d.0.0/16", network.secondOctet)
		}
		isTaken[network.secondOctet] = true
	}
}
