package main

import (
	"go/types"
	"slices"
)

// match reports whether a current type can take the place of an old one. It queues the types inside them that have
// members. The name and the package of a private type don't matter, because no outside program contains them.
func (c *comparison) match(old, current types.Type, at place) bool {
	current = types.Unalias(current)
	element := at.with(at.toElement())
	switch old := types.Unalias(old).(type) {
	case *types.Named:
		return c.matchNamed(old, current, at)
	case *types.Pointer:
		now, ok := current.(*types.Pointer)
		return ok && c.match(old.Elem(), now.Elem(), at.with(at.toPointee()))
	case *types.Slice:
		now, ok := current.(*types.Slice)
		return ok && c.match(old.Elem(), now.Elem(), element)
	case *types.Array:
		now, ok := current.(*types.Array)
		return ok && old.Len() == now.Len() && c.match(old.Elem(), now.Elem(), element)
	case *types.Chan:
		now, ok := current.(*types.Chan)
		return ok && old.Dir() == now.Dir() && c.match(old.Elem(), now.Elem(), element)
	case *types.Map:
		now, ok := current.(*types.Map)
		return ok && c.match(old.Key(), now.Key(), element) && c.match(old.Elem(), now.Elem(), element)
	case *types.Signature:
		now, ok := current.(*types.Signature)
		return ok && c.matchSignature(old, now, at.with(c.restrict(at.access, old)))
	case *types.TypeParam:
		now, ok := current.(*types.TypeParam)
		return ok && old.Index() == now.Index()
	case *types.Struct, *types.Interface:
		c.enqueue(pair{old: old, current: current, place: at})
		return true
	}
	return types.Identical(old, current)
}

func (c *comparison) matchNamed(old *types.Named, current types.Type, at place) bool {
	if c.isPrivate(old) {
		c.successors[old.String()] = append(c.successors[old.String()], current.String())
		c.enqueue(pair{old: old, current: current, place: at})
		return true
	}
	now, ok := current.(*types.Named)
	if !ok || c.currentName(old) != qualifiedName(now.Obj()) {
		return false
	}
	if c.isInModule(old) {
		c.enqueue(pair{old: old, current: now, place: at})
	}
	oldArguments := slices.Collect(old.TypeArgs().Types())
	currentArguments := slices.Collect(now.TypeArgs().Types())
	return c.matchAll(oldArguments, currentArguments, at.with(at.toElement()))
}

// matchSignature follows the values in both directions. A program that calls a function supplies the arguments and
// receives the results. A program that supplies the function does the opposite.
func (c *comparison) matchSignature(old, current *types.Signature, at place) bool {
	if old.Variadic() != current.Variadic() || old.Params().Len() != current.Params().Len() {
		return false
	}
	results := access{hasValue: at.hasValue, isFilled: at.hasValue, canSupply: at.canSupply}
	isMatch := c.matchAll(tupleTypes(old.Results()), tupleTypes(current.Results()), at.with(results))
	for i, parameter := range tupleTypes(old.Params()) {
		_, isPointer := parameter.Underlying().(*types.Pointer)
		isOutput := isPointer && at.hasValue && c.canName(parameter)
		isReceived := at.canSupply || isOutput
		argument := access{hasValue: isReceived, isFilled: isReceived, canSupply: at.hasValue}
		if at.hasValue && isIterator(old) {
			argument.isLoopBody = true
		}
		if !c.match(parameter, current.Params().At(i).Type(), at.with(argument)) {
			isMatch = false
		}
	}
	return isMatch
}

// isIterator reports whether a program can range over a function.
func isIterator(t *types.Signature) bool {
	if t.Params().Len() != 1 || t.Results().Len() != 0 {
		return false
	}
	yield, ok := t.Params().At(0).Type().Underlying().(*types.Signature)
	if !ok || yield.Results().Len() != 1 {
		return false
	}
	return types.Identical(yield.Results().At(0).Type(), types.Typ[types.Bool])
}

func (c *comparison) matchAll(old, current []types.Type, at place) bool {
	return slices.EqualFunc(old, current, func(a, b types.Type) bool { return c.match(a, b, at) })
}

// currentName returns the name of the type that an old, public name stands for now. The name may be an alias now.
func (c *comparison) currentName(old *types.Named) string {
	name := qualifiedName(old.Obj())
	if object := c.currentObjects[name]; object != nil {
		if named, ok := types.Unalias(object.Type()).(*types.Named); ok {
			return qualifiedName(named.Obj())
		}
	}
	return name
}

func qualifiedName(object types.Object) string {
	if object.Pkg() == nil {
		return object.Name()
	}
	return object.Pkg().Path() + "." + object.Name()
}
