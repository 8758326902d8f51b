package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"sigs.k8s.io/yaml"
)

// envPrefix is the prefix of the environment variables that set flags. For example, ROLLCALL_LOG_LEVEL sets
// --log-level.
const envPrefix = "ROLLCALL_"

// setFlagsFromEnvAndConfig fills in the flags that the command line doesn't set. Environment variables take
// precedence over the --config file. An unknown setting is an error, to catch typos. Settings that belong to
// otherCommands are ignored, because this command may run in a pod of one of those commands.
func setFlagsFromEnvAndConfig(flags *pflag.FlagSet, environ []string, otherCommands ...*cobra.Command) error {
	isSet := map[string]bool{}
	flags.Visit(func(f *pflag.Flag) { isSet[f.Name] = true })

	set := func(source, name, value string) error {
		f := flags.Lookup(name)
		if f == nil && slices.ContainsFunc(otherCommands, func(c *cobra.Command) bool { return c.Flags().Lookup(name) != nil }) {
			return nil
		}
		if f == nil || name == "help" {
			return fmt.Errorf("%s: there is no such setting: run with --help to list them", source)
		}
		if isSet[name] {
			return nil
		}
		if err := flags.Set(name, value); err != nil {
			return fmt.Errorf("%s: %w", source, err)
		}
		isSet[name] = true
		return nil
	}

	for _, e := range slices.Sorted(slices.Values(environ)) {
		key, value, _ := strings.Cut(e, "=")
		name, ok := strings.CutPrefix(key, envPrefix)
		if !ok {
			continue
		}
		name = strings.ReplaceAll(strings.ToLower(name), "_", "-")
		if err := set("environment variable "+key, name, value); err != nil {
			return err
		}
	}

	path, err := flags.GetString("config")
	if err != nil || path == "" {
		return err
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("--config: %w", err)
	}
	var file map[string]any
	if err := yaml.Unmarshal(raw, &file); err != nil {
		return fmt.Errorf("--config %s: %w", path, err)
	}
	names := make([]string, 0, len(file))
	for name := range file {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		if err := set(fmt.Sprintf("--config %s: %s", path, name), name, yamlToFlagValue(file[name])); err != nil {
			return err
		}
	}
	return nil
}

// yamlToFlagValue converts a YAML value to the text of a flag. Lists become comma separated.
func yamlToFlagValue(v any) string {
	switch v := v.(type) {
	case []any:
		parts := make([]string, len(v))
		for i, e := range v {
			parts[i] = yamlToFlagValue(e)
		}
		return strings.Join(parts, ",")
	case float64: // YAML decodes all numbers as float64; %v would print 100000 as 1e+05
		return strconv.FormatFloat(v, 'f', -1, 64)
	default:
		return fmt.Sprint(v)
	}
}

// flagValidator collects all problems with a command's settings, so that the user can correct them at once.
type flagValidator struct{ problems []string }

func (c *flagValidator) addErrorf(flag, format string, args ...any) {
	c.problems = append(c.problems, "--"+flag+" "+fmt.Sprintf(format, args...))
}

func (c *flagValidator) require(flag, value string) {
	if value == "" {
		c.addErrorf(flag, "is needed")
	}
}

// validateAddress checks an address of the form host:port. A listen address may have an empty host, and port
// 0 for any free port.
func (c *flagValidator) validateAddress(flag, value string, isListenAddress bool) {
	host, port, err := net.SplitHostPort(value)
	if err != nil {
		c.addErrorf(flag, "%q is not an address: write host:port, with brackets around an IPv6 host", value)
		return
	}
	n, err := strconv.ParseUint(port, 10, 16)
	switch {
	case err != nil:
		c.addErrorf(flag, "%q: the port must be a number from 1 to 65535", value)
	case n == 0 && !isListenAddress:
		c.addErrorf(flag, "%q: the port must not be 0", value)
	case host == "" && !isListenAddress:
		c.addErrorf(flag, "%q: the host is missing", value)
	}
}

// normalizeHostPort removes the brackets around an IPv4 address. The Helm chart always writes
// [$(HOST_IP)]:port so that IPv6 works, but clients can't use an IPv4 address in brackets.
func normalizeHostPort(address string) string {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return address // validate has already reported the invalid address
	}
	return net.JoinHostPort(host, port)
}

func (c *flagValidator) validateAddresses(flag string, values []string) {
	if len(values) == 0 {
		c.addErrorf(flag, "is needed: one or more addresses, host:port, comma separated")
	}
	for _, v := range values {
		c.validateAddress(flag, v, false)
	}
}

func (c *flagValidator) err() error {
	if len(c.problems) == 0 {
		return nil
	}
	return errors.New(strings.Join(c.problems, "; "))
}
