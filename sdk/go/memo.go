package labrys

import (
	"math/bits"
	"reflect"
)

// memo is the set of configurations that a search has visited. A configuration is a key of a fixed width and a state.
//
// It is a hash table with chaining. Both parts are compared in full, so a collision costs only time.
type memo struct {
	model *Model
	width int
	// The latest configuration in each bucket. Links are positions plus one, so that 0 ends a list.
	buckets        []uint32
	configurations []configuration
	keys           []uint64
	// Whether == has panicked on two states.
	hasIncomparable bool
	// A sample of the states, to notice changes in place. Hashing all would take longer than the steps of most models.
	watched      []watchedState
	watchedFirst int
}

type configuration struct {
	state          any
	hash, previous uint32
}

type watchedState struct {
	state    any
	contents uint64
}

const (
	// For a model without Equal and Hash, the number of states with one key that are compared before states are hashed.
	unhashedStates = 3
	// One in this many states is watched, after the first ones.
	watchInterval = 64
)

func newMemo(model *Model, width, capacity, watchedFirst int) memo {
	created := memo{model: model, width: width, watchedFirst: watchedFirst}
	created.resize(1 << bits.Len(uint(capacity)))
	return created
}

// insert adds a configuration. If it is new, insert returns the state to go on with; see clipped.
func (memo *memo) insert(key []uint64, state any) (stored any, isNew bool) {
	var hash uint64
	if memo.model.Hash != nil {
		hash = mix(0, memo.model.Hash(state))
	}
	for _, word := range key {
		hash = mix(hash, word)
	}
	isKnown, compared := memo.find(uint32(hash), key, state)
	if !isKnown && compared >= unhashedStates && memo.model.Hash == nil && memo.model.Equal == nil {
		if memo.hasIncomparable {
			hash = mix(hash, hashContents(state))
		} else {
			hash = hashValue(hash, reflect.ValueOf(state), 0)
		}
		isKnown, _ = memo.find(uint32(hash), key, state)
	}
	if isKnown {
		return nil, false
	}
	count := len(memo.configurations)
	if count == len(memo.buckets) {
		memo.resize(2 * count)
	}
	state = clipped(state)
	if (count < memo.watchedFirst || count%watchInterval == 0) && !isFlat(state) {
		memo.watched = append(memo.watched, watchedState{state, hashContents(state)})
	}
	memo.keys = append(memo.keys, key...)
	memo.push(uint32(hash), state)
	return state, true
}

// find returns whether the configuration is stored under hash, and if not, how many others with its key are.
func (memo *memo) find(hash uint32, key []uint64, state any) (isKnown bool, compared int) {
	for link := *memo.bucket(hash); link != 0; link = memo.configurations[link-1].previous {
		known := &memo.configurations[link-1]
		isSame := known.hash == hash
		for i := 0; isSame && i < len(key); i++ {
			isSame = key[i] == memo.keys[int(link-1)*memo.width+i]
		}
		if isSame {
			if memo.equal(known.state, state) {
				return true, compared
			}
			compared++
		}
	}
	return false, compared
}

func (memo *memo) equal(state1, state2 any) (areEqual bool) {
	if memo.model.Equal != nil {
		return memo.model.Equal(state1, state2)
	}
	if memo.hasIncomparable {
		return defaultEqual(state1, state2)
	}
	// Trying == is much faster than finding out by reflection whether it would panic.
	defer func() {
		if recover() != nil {
			memo.hasIncomparable, areEqual = true, defaultEqual(state1, state2)
		}
	}()
	return state1 == state2
}

func (memo *memo) bucket(hash uint32) *uint32 { return &memo.buckets[hash&uint32(len(memo.buckets)-1)] }

func (memo *memo) push(hash uint32, state any) {
	bucket := memo.bucket(hash)
	memo.configurations = append(memo.configurations, configuration{state, hash, *bucket})
	*bucket = uint32(len(memo.configurations))
}

// resize makes room for size configurations, which is a power of two.
func (memo *memo) resize(size int) {
	old := memo.configurations
	memo.buckets, memo.configurations = make([]uint32, size), make([]configuration, 0, size)
	memo.keys = append(make([]uint64, 0, size*memo.width), memo.keys...)
	for _, known := range old {
		memo.push(known.hash, known.state)
	}
}

// forget removes all configurations.
func (memo *memo) forget() {
	for _, known := range memo.configurations {
		*memo.bucket(known.hash) = 0
	}
	memo.configurations, memo.keys, memo.watchedFirst = memo.configurations[:0], memo.keys[:0], 0
}

// isIntact returns whether the watched states still have the contents with which they were inserted.
func (memo *memo) isIntact() bool {
	for _, watched := range memo.watched {
		if hashContents(watched.state) != watched.contents {
			return false
		}
	}
	return true
}
