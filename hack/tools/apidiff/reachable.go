package main

import (
	"fmt"
	"go/types"
	"maps"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
)

// comparison walks through two versions of a module side by side, from the public names to all types that an
// outside program can reach. Package apidiff stops at the border of a package, where it compares only type names.
// But a program can write explanation.Brake.Reason without naming the type of Brake.
type comparison struct {
	modulePath     string
	currentObjects map[string]types.Object // the public names of the current module
	hasPublicAlias map[string]bool         // by the name of an old type
	successors     map[string][]string     // the types that stand where an old, private type stood
	queue          []pair
	wasQueued      map[pairKey]bool

	changes     []string
	pathsByType map[string]string // one shortest path to each private type that a program can use
}

// place is where a type occurs in the API.
type place struct {
	path string // a public name, followed by fields and methods
	access
}

func (p place) with(a access) place { return place{path: p.path, access: a} }

// pair has the two versions of the type at a place.
type pair struct {
	old, current types.Type
	place
}

type pairKey struct {
	old, current string
	access
}

// compareReachable returns the finished comparison of two modules.
func compareReachable(old, current *apidiff.Module) *comparison {
	c := &comparison{
		modulePath:     old.Path,
		currentObjects: publicObjects(current),
		hasPublicAlias: map[string]bool{},
		successors:     map[string][]string{},
		wasQueued:      map[pairKey]bool{},
		pathsByType:    map[string]string{},
	}
	oldObjects := publicObjects(old)
	for _, object := range oldObjects {
		if name, ok := object.(*types.TypeName); ok && name.IsAlias() {
			c.hasPublicAlias[types.Unalias(name.Type()).String()] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(oldObjects)) {
		// Package apidiff reports a public name that is gone or doesn't match.
		if now := c.currentObjects[name]; now != nil {
			object := oldObjects[name]
			c.match(object.Type(), now.Type(), place{path: name, access: accessToObject(object)})
		}
	}
	for i := 0; i < len(c.queue); i++ {
		c.compare(c.queue[i])
	}
	c.reportSplitTypes()
	return c
}

func publicObjects(module *apidiff.Module) map[string]types.Object {
	objects := map[string]types.Object{}
	for _, p := range module.Packages {
		for _, name := range p.Scope().Names() {
			if object := p.Scope().Lookup(name); object.Exported() {
				objects[qualifiedName(object)] = object
			}
		}
	}
	return objects
}

// enqueue skips the types that a program can't use. Such a type is free to change.
func (c *comparison) enqueue(p pair) {
	p.access = c.restrict(p.access, p.old)
	if !p.hasValue && !p.canSupply {
		return
	}
	key := pairKey{old: p.old.String(), current: p.current.String(), access: p.access}
	if c.wasQueued[key] {
		return
	}
	c.wasQueued[key] = true
	c.queue = append(c.queue, p)
	if named, ok := p.old.(*types.Named); ok && c.isPrivate(named) && c.pathsByType[key.old] == "" {
		c.pathsByType[key.old] = p.path
	}
}

func (c *comparison) compare(p pair) {
	switch old := p.old.Underlying().(type) {
	case *types.Interface:
		c.compareInterfaces(p)
		return
	case *types.Struct:
		c.compareMembers(p, exportedFields(p.old), exportedFields(p.current), p.toField(p.old))
	default:
		if !c.match(old, p.current.Underlying(), p.place) {
			c.report(p, ": changed from %s to %s", old, p.current.Underlying())
		}
	}
	if !p.hasValue {
		return
	}
	c.compareMembers(p, callableMethods(p.old), callableMethods(p.current), received)
	if !p.isBehindPointer {
		c.compareValues(p)
	}
}

// compareValues reports the changes that a program doesn't notice through a pointer.
func (c *comparison) compareValues(p pair) {
	if types.Comparable(p.old) && !types.Comparable(p.current) {
		c.report(p, ": old is comparable, new is not")
	}
	valueMethods := exportedMethods(p.current)
	allMethods := callableMethods(p.current)
	for name := range exportedMethods(p.old) {
		if valueMethods[name] == nil && allMethods[name] != nil {
			c.report(p, ".%s: needs a pointer receiver now", name)
		}
	}
}

// compareInterfaces reports removed methods if the program calls the interface, and new ones if it implements it.
func (c *comparison) compareInterfaces(p pair) {
	current, ok := p.current.Underlying().(*types.Interface)
	if !ok {
		c.report(p, ": changed from an interface to %s", p.current)
		return
	}
	oldMethods := exportedMethods(p.old)
	c.compareMembers(p, oldMethods, exportedMethods(current), p.access)
	for method := range current.Methods() {
		if p.canSupply && oldMethods[method.Name()] == nil {
			c.report(p, ".%s: added", method.Name())
		}
	}
}

func (c *comparison) compareMembers(p pair, old, current map[string]types.Type, a access) {
	for _, name := range slices.Sorted(maps.Keys(old)) {
		now, exists := current[name]
		switch {
		case !exists && p.hasValue:
			c.report(p, ".%s: removed", name)
		case exists && !c.match(old[name], now, place{path: p.path + "." + name, access: a}):
			c.report(p, ".%s: changed from %s to %s", name, old[name], now)
		}
	}
}

// reportSplitTypes reports a type with several successors: a program can't pass a value between their places.
func (c *comparison) reportSplitTypes() {
	for _, p := range c.queue {
		successors := slices.Sorted(slices.Values(c.successors[p.old.String()]))
		successors = slices.Compact(successors)
		if p.hasValue && len(successors) > 1 {
			c.report(p, ": split into %s", strings.Join(successors, " and "))
		}
	}
}

// report adds a line that begins with the old name of the type, or with its path if it has no name.
func (c *comparison) report(p pair, format string, args ...any) {
	subject := p.path
	if old, ok := p.old.(*types.Named); ok {
		if !c.isPrivate(old) && isInSamePackage(old, p.current) {
			return // Package apidiff reports it.
		}
		subject = qualifiedName(old.Obj())
	}
	subject = "." + strings.TrimPrefix(subject, c.modulePath)
	c.changes = append(c.changes, subject+fmt.Sprintf(format, args...))
}

func isInSamePackage(old *types.Named, current types.Type) bool {
	now, ok := current.(*types.Named)
	return ok && now.Obj().Pkg() != nil && now.Obj().Pkg().Path() == old.Obj().Pkg().Path()
}

func (c *comparison) isInModule(t *types.Named) bool {
	p := t.Obj().Pkg()
	return p != nil && strings.HasPrefix(p.Path()+"/", c.modulePath+"/")
}

// isPrivate reports whether a type of the module is unexported, or belongs to a private package.
func (c *comparison) isPrivate(t *types.Named) bool {
	if !c.isInModule(t) {
		return false
	}
	dir := strings.TrimPrefix(t.Obj().Pkg().Path(), c.modulePath)
	return !t.Obj().Exported() || privatePackagePattern.MatchString(dir)
}
