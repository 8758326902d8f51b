// Command apidiff prints the incompatible changes of a module's public packages, one per line:
//
//	apidiff NEW OLD...
//
// Each argument is a directory with a version of the module. The command in golang.org/x/exp can't compare
// two directories: it must write the old module to a file, and x/tools no longer supports that format.
package main

import (
	"errors"
	"fmt"
	"go/token"
	"go/types"
	"os"
	"regexp"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"
)

// privatePackagePattern matches the packages that other programs can't import, and the repository's own tools.
var privatePackagePattern = regexp.MustCompile(`^/(hack|test|docs)/|/internal(/|$)`)

// parameterNamePattern matches the name of a parameter or result in a signature.
var parameterNamePattern = regexp.MustCompile(`(\(|, )\w+ `)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "apidiff:", err)
		os.Exit(1)
	}
}

func run(dirs []string) error {
	if len(dirs) < 2 {
		return errors.New("usage: apidiff NEW OLD [OLD ...]")
	}
	current, err := loadModule(dirs[0])
	if err != nil {
		return err
	}
	for _, dir := range dirs[1:] {
		old, err := loadModule(dir)
		if err != nil {
			return err
		}
		for _, change := range apidiff.ModuleChanges(old, current).Changes {
			if !change.Compatible {
				fmt.Println(change.Message)
			}
		}
		compareAliasedTypes(old, current)
	}
	return nil
}

// compareAliasedTypes prints the fields and methods that a type has lost or changed, if the type is now an alias.
// apidiff only compares the name of an aliased type of another package, and that package may be private.
func compareAliasedTypes(old, current *apidiff.Module) {
	oldScopes := map[string]*types.Scope{}
	for _, p := range old.Packages {
		oldScopes[p.Path()] = p.Scope()
	}
	for _, p := range current.Packages {
		for _, name := range p.Scope().Names() {
			alias, _ := p.Scope().Lookup(name).(*types.TypeName)
			if alias == nil || !alias.Exported() || !alias.IsAlias() || oldScopes[p.Path()] == nil {
				continue
			}
			oldType := oldScopes[p.Path()].Lookup(name)
			named, _ := types.Unalias(alias.Type()).(*types.Named)
			if oldType == nil || named == nil || named.Obj().Pkg() == p {
				continue
			}
			compareMembers("."+strings.TrimPrefix(p.Path(), current.Path)+"."+name, types.Unalias(oldType.Type()), named)
		}
	}
}

// compareMembers also prints the new methods of an interface, which break its implementations.
func compareMembers(path string, old, current types.Type) {
	oldMembers, currentMembers := members(old), members(current)
	for member, signature := range oldMembers {
		if now, exists := currentMembers[member]; !exists {
			fmt.Printf("%s.%s: removed\n", path, member)
		} else if now != signature {
			fmt.Printf("%s.%s: changed from %s to %s\n", path, member, signature, now)
		}
	}
	for member := range currentMembers {
		if oldMembers[member] == "" && types.IsInterface(old) {
			fmt.Printf("%s.%s: added\n", path, member)
		}
	}
}

// members returns the types of the exported fields and methods, by name. It leaves out the names of packages
// and parameters, which may change.
func members(t types.Type) map[string]string {
	all := map[string]string{}
	noPackage := func(*types.Package) string { return "" }
	if s, ok := t.Underlying().(*types.Struct); ok {
		for f := range s.Fields() {
			all[f.Name()] = types.TypeString(f.Type(), noPackage)
		}
	}
	for _, m := range typeutil.IntuitiveMethodSet(t, nil) {
		all[m.Obj().Name()] = types.TypeString(m.Type(), noPackage)
	}
	for name, signature := range all {
		if all[name] = parameterNamePattern.ReplaceAllString(signature, "$1"); !token.IsExported(name) {
			delete(all, name)
		}
	}
	return all
}

// loadModule reads the types of the public packages. It compiles only these and their dependencies, and Go's
// build cache keeps the result.
func loadModule(dir string) (*apidiff.Module, error) {
	all, err := packages.Load(&packages.Config{Dir: dir, Mode: packages.NeedName | packages.NeedModule}, "./...")
	if err != nil {
		return nil, fmt.Errorf("listing the packages in %s: %w", dir, err)
	}
	module := &apidiff.Module{}
	var public []string
	for _, p := range all {
		if p.Module != nil && p.Name != "main" && !privatePackagePattern.MatchString(p.PkgPath[len(p.Module.Path):]) {
			module.Path, public = p.Module.Path, append(public, p.PkgPath)
		}
	}
	if len(public) == 0 {
		return nil, fmt.Errorf("%s has no public package", dir)
	}
	// With -trimpath, the cache doesn't depend on the directory.
	loaded, err := packages.Load(&packages.Config{Dir: dir, Mode: packages.NeedName | packages.NeedTypes, BuildFlags: []string{"-trimpath"}}, public...)
	if err != nil {
		return nil, fmt.Errorf("loading the packages in %s: %w", dir, err)
	}
	for _, p := range loaded {
		if len(p.Errors) > 0 {
			return nil, fmt.Errorf("loading %s in %s: %w", p.PkgPath, dir, p.Errors[0])
		}
		module.Packages = append(module.Packages, p.Types)
	}
	return module, nil
}
