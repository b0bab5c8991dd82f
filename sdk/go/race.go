package labrys

import (
	"context"
	"errors"
	"os/exec"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// The time for which the plain searches run alone. A step for `labrys` crosses a socket, which pays off only on hard histories.
	headStart             = 50 * time.Millisecond
	headStartPerOperation = 10 * time.Microsecond
	// About the time that `labrys` needs for each operation of an easy history.
	programPerOperation = 20 * time.Microsecond
	// After the head start, progress is judged in intervals that are this many times shorter.
	looksPerHeadStart = 10
	// The moves of a search before it lets the others run.
	movesPerTurn = 4096
	// On a single core, the time that `labrys` gets for each turn. A turn of a simple model takes about a quarter of it.
	pausePerTurn = time.Millisecond
	// When the searches hold this many configurations, which take at least 700 MB, they leave their partitions to `labrys`.
	maxConfigurations = 1 << 24
	// The number of early states that are watched for changes in place, in all partitions together.
	watchedStates = 256
	// The plain search has this many turns for each of the thrifty one, unless that has got further.
	turnsPerThrifty = 4
	// While the greedy search is ahead, the plain one gets one of this many turns.
	turnsPerPlain = 8
	// The plain search gets help if it needs more moves for each operation. With ten clients of a register it needs 400, and the
	// greedy one 110.
	easyMoves = 32
)

// race is what the plain searches of one check share.
type race struct {
	// The number that all searches hold, and the sum of the levels reached in all partitions. They come first, to be aligned for atomic
	// access.
	configurations, levels int64
	task                   task
	model                  Model
	outcomes               chan outcome
	// Closed when `labrys` joins. From then on a search needs a place in cores for each turn, which leaves a core to answer `labrys`.
	joined chan struct{}
	// Closed when `labrys` has ended.
	left  chan struct{}
	cores chan struct{}
}

// outcome is the result of the plain search in one partition, or that of `labrys` in all that were undecided.
type outcome struct {
	verdict
	err   error
	part  int
	order []*entry
}

const allUndecided = -1

// decide returns the verdict. Each partition gets a plain search in a goroutine. If they take long and `labrys` is in PATH, it checks
// the undecided partitions too, and the first to finish decides.
func (task task) decide() (verdict, error) {
	// The program's files are removed before the return. The searches are not awaited, because a Step may hang.
	var program sync.WaitGroup
	defer program.Wait()
	ctx, cancel := context.WithDeadline(context.Background(), task.deadline)
	defer cancel()
	race := newRace(task)
	for part := range task.parts {
		go race.search(ctx, part)
	}
	began, timer := time.Now(), time.NewTimer(task.headStart())
	defer timer.Stop()
	// Searches that gain no level in this interval are stuck.
	reached, interval := int64(0), task.headStart()/looksPerHeadStart

	unknown := verdict{result: Unknown, text: "The check ran out of time.", orders: make([][]*entry, len(task.parts))}
	orders, undecided := unknown.orders, append([][]*entry(nil), task.parts...)
	for valid, running := 0, len(task.parts); valid < len(task.parts); {
		if running == 0 {
			return unknown, nil
		}
		select {
		case <-ctx.Done():
			return unknown, nil
		case <-timer.C:
			if levels := atomic.LoadInt64(&race.levels); levels > reached && race.mayGoOnAlone(levels, time.Since(began)) {
				reached = levels
				timer.Reset(interval)
				continue
			}
			if _, err := exec.LookPath("labrys"); err != nil {
				unknown.text += " Installing the program `labrys` in PATH would help: it decides many hard histories at once."
				continue
			}
			rest := task
			rest.parts = append([][]*entry(nil), undecided...)
			running++
			program.Add(1)
			close(race.joined)
			go func() {
				defer program.Done()
				found, err := rest.ask(ctx)
				close(race.left)
				race.outcomes <- outcome{verdict: found, err: err, part: allUndecided}
			}()
		case found := <-race.outcomes:
			running--
			switch {
			case found.err != nil:
				return verdict{}, found.err
			case found.result == Unknown:
				if found.text != "" {
					unknown.text = found.text
				}
			case found.result == Ok && found.part != allUndecided:
				orders[found.part], undecided[found.part] = found.order, nil
				valid++
			default:
				for part, order := range found.orders {
					if orders[part] == nil {
						orders[part] = order
					}
				}
				found.orders = orders
				return found.verdict, nil
			}
		}
	}
	return verdict{result: Ok, orders: orders}, nil
}

// headStart returns the time after which `labrys` joins, which leaves it at least half of the time.
func (task task) headStart() time.Duration {
	delay := headStart
	for _, part := range task.parts {
		delay += time.Duration(len(part)) * headStartPerOperation
	}
	if half := time.Until(task.deadline) / 2; half < delay {
		return half
	}
	return delay
}

// mayGoOnAlone returns whether the searches have been faster so far than `labrys` could be, and it would still get about half of the time.
func (race *race) mayGoOnAlone(levels int64, elapsed time.Duration) bool {
	isFaster := elapsed < time.Duration(levels)*programPerOperation
	hasMemory := atomic.LoadInt64(&race.configurations) <= maxConfigurations
	return isFaster && hasMemory && elapsed < time.Until(race.task.deadline)
}

func newRace(task task) *race {
	cores := runtime.GOMAXPROCS(0)
	if cores > 1 {
		cores--
	}
	return &race{
		task:     task,
		model:    task.model.withDefaults(),
		outcomes: make(chan outcome, len(task.parts)+1),
		joined:   make(chan struct{}),
		left:     make(chan struct{}),
		cores:    make(chan struct{}, cores),
	}
}

// search decides a partition, and sends one outcome however it ends.
func (race *race) search(ctx context.Context, part int) {
	found := outcome{verdict: verdict{result: Unknown, invalidPart: part}, part: part}
	var search *plain
	hasReturned := false // recover notices neither panic(nil) nor runtime.Goexit, which t.Fatal calls.
	defer func() {
		if problem := recover(); !hasReturned && ctx.Err() == nil {
			var op *entry
			if search != nil && found.result == Unknown {
				op = search.links[search.at.link].op
			}
			found.err = errors.New("labrys: " + describePanic(problem, op))
		} else if !hasReturned {
			found.result = Unknown
		}
		race.outcomes <- found
	}()
	found.result = race.finish(ctx, race.task.parts[part], &search)
	switch {
	case found.result == Unknown:
	case !search.memo.isIntact():
		panic(changedInPlace)
	case found.result == Illegal:
		found.text = search.obstacle()
	case race.task.wantsOrders:
		found.order = search.order()
	}
	hasReturned = true
}

// finish gives turns to the plain search and to thrifty ones until there is a verdict, ctx ends, or they must leave the memory to
// `labrys`. It keeps the search that ran last in current.
func (race *race) finish(ctx context.Context, part []*entry, current **plain) CheckResult {
	var held, level int64
	defer func() { atomic.AddInt64(&race.configurations, -held) }()
	start := func(thrift int) *plain {
		return newPlain(&race.model, part, 2+watchedStates/len(race.task.parts), thrift)
	}
	complete, thrifty := start(0), (*plain)(nil)
	mayBeGreedy := true
	for turn := 1; !hasEnded(ctx.Done()); turn++ {
		if turn == turnsPerThrifty+4*len(part)/movesPerTurn && hasTimeouts(part) {
			thrifty, mayBeGreedy = start(1), false
		}
		if mayBeGreedy && (turn-turnsPerThrifty)*movesPerTurn > easyMoves*int(complete.furthest.level) {
			if mayBeGreedy = false; !hasTimeouts(part) {
				thrifty = start(greedy)
			}
		}
		*current = complete
		if thrifty != nil && isTurnOf(thrifty, complete, turn) {
			*current = thrifty
		}
		result := race.turn(ctx, *current)
		if result == Illegal && *current == thrifty {
			if thrifty = nil; (*current).thrift != greedy && (*current).thrift < thriftyWindow {
				thrifty = start((*current).thrift + 1)
			}
		} else if result != Unknown {
			return result
		}
		if gained := int64((*current).furthest.level) - level; gained > 0 {
			level += gained
			atomic.AddInt64(&race.levels, gained)
		}
		added := int64(len(complete.memo.configurations)) - held
		if thrifty != nil {
			added += int64(len(thrifty.memo.configurations))
		}
		held += added
		if atomic.AddInt64(&race.configurations, added) > maxConfigurations && hasEnded(race.joined) {
			break
		}
		if len(race.task.parts) > 1 {
			runtime.Gosched()
		}
	}
	return Unknown
}

// isTurnOf returns whether a turn belongs to the thrifty or greedy search, and not to the complete one.
func isTurnOf(helper, complete *plain, turn int) bool {
	switch {
	case helper.furthest.level <= complete.furthest.level:
		return turn%turnsPerThrifty == 0
	case helper.thrift == greedy:
		return turn%turnsPerPlain != 1
	default:
		return turn%2 == 0
	}
}

func hasTimeouts(part []*entry) bool {
	for _, isTimeout := range timeouts(part) {
		if isTimeout {
			return true
		}
	}
	return false
}

func (race *race) turn(ctx context.Context, search *plain) CheckResult {
	if hasEnded(race.joined) {
		select {
		case race.cores <- struct{}{}:
			defer func() { <-race.cores }()
		case <-ctx.Done():
			return Unknown
		}
		if runtime.GOMAXPROCS(0) == 1 && !hasEnded(race.left) {
			// The scheduler looks at sockets when it is idle, and otherwise only every 10 ms, which would starve `labrys`.
			time.Sleep(pausePerTurn)
		}
	}
	return search.run(ctx, movesPerTurn)
}

// hasEnded returns whether done is closed. Unlike Context.Err, it takes no lock.
func hasEnded(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}
