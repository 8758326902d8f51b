// Command version prints the version of the working tree, such as 0.2.0 or 0.2.0-dev.g7de0500c0ffe.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/rollcall-dev/rollcall/hack/checkout"
)

func main() {
	c, err := checkout.Find(context.Background())
	if err != nil {
		fmt.Fprintf(os.Stderr, "version: %v\n", err)
		os.Exit(1)
	}
	fmt.Println(c.Version)
}
