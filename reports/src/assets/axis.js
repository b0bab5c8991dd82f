// The horizontal axis of the timeline, which gives each time and each operation a position.
//
// In real time, a position is the time. In stretched time, it is a number of pixels: the events keep their order, and are as far apart
// as the labels need. The idea is that of Porcupine's visualization. O(n log n).
"use strict";

// biome-ignore lint/correctness/noUnusedVariables: the scripts that follow in the page use it.
const Axes = (() => {
  // Pixels between two invocations or two completions.
  const STEP = 2;
  // Pixels between an invocation and a completion, which show whether two operations overlap, and before a linearization point.
  const GAP = 8;
  // Pixels between two events if a fault begins or ends between them, or if operations are left out there.
  const PAUSE = 48;
  // Pixels before the first event and after the last.
  const MARGIN = 60;

  /** @param {Data} data @returns {Axis} */
  function real({ start, end, duration }) {
    return { stretched: false, start, end, length: duration, points: new Map(), position: (time) => time, time: (position) => position };
  }

  /**
   * Returns the invocations and completions of the selected operations, in the order that the checker goes by.
   * @param {Data} data @param {LaneSelection} selection
   */
  function events(data, selection) {
    const list = [];
    for (const lane of selection.all) {
      for (const i of lane) {
        list.push({ i, ends: false, time: data.start[i], index: data.index[i] });
        if (data.end[i] < Infinity) list.push({ i, ends: true, time: data.end[i], index: data.index[i] + data.completion[i] });
      }
    }
    return list.sort((a, b) => (data.byTime ? a.time - b.time || Number(a.ends) - Number(b.ends) : 0) || a.index - b.index);
  }

  /**
   * Lays out the selected operations from left to right. Each step of the linearization gets the earliest point that is possible.
   * @param {Data} data @param {View} view @param {(operation: number) => number} widthOf @returns {Axis}
   */
  function stretched(data, { selection, violation }, widthOf) {
    const start = new Float64Array(data.count).fill(Infinity);
    const end = start.slice();
    const steps = (violation?.steps ?? []).map(([i]) => i).filter((i) => selection.laneOf[i] >= 0);
    const pauses = [...data.faults.flatMap(({ times }) => [times[0], times[3]]), ...selection.gaps.map(([, to]) => to)];
    pauses.sort((a, b) => a - b);
    const [times, positions] = [[0], [0]];
    const points = new Map();
    // Where the last label of each lane ends. If times tie, a lane's next operation begins before the previous one completes.
    const labelEnds = selection.all.map(() => 0);
    let [x, length, ended, step] = [MARGIN, 0, false, 0];
    for (const { i, ends, time } of events(data, selection)) {
      const before = times[times.length - 1];
      if (countUpTo(pauses, time) > countUpTo(pauses, before)) x += PAUSE;
      else x += ends === ended ? STEP : GAP;
      x = Math.max(x, ends ? start[i] + widthOf(i) : labelEnds[selection.laneOf[i]]);
      if (!ends) labelEnds[selection.laneOf[i]] = x + widthOf(i) + STEP;
      (ends ? end : start)[i] = x;
      times.push(Math.max(before, time));
      positions.push(x);
      ended = ends;
      for (; step < steps.length && start[steps[step]] < Infinity; step++) {
        const next = steps[step];
        x += GAP;
        // An order for a weaker model can go back in time. Only an operation with an unknown outcome can take effect after its bar.
        points.set(next, data.outcome[next] === 2 ? x : Math.min(x, end[next] - GAP));
      }
      length = Math.max(length, x, start[i] + widthOf(i));
    }
    length += MARGIN;
    times.push(data.duration);
    positions.push(length);
    separate(times);
    return {
      stretched: true,
      start,
      end,
      length,
      points,
      position: (time) => interpolate(times, positions, time),
      time: (position) => interpolate(positions, times, position),
    };
  }

  /**
   * Spreads equal times over half a nanosecond, so that each position has a time of its own, by which a view can be restored.
   * @param {number[]} times Sorted.
   */
  function separate(times) {
    for (let first = 0, end = 0; first < times.length; first = end) {
      while (times[end] === times[first]) end++;
      for (let at = first + 1; at < end; at++) times[at] += (at - first) / (end - first) / 2;
    }
  }

  /**
   * Returns how many of the sorted `values` are at most `limit`.
   * @param {number[]} values @param {number} limit
   */
  function countUpTo(values, limit) {
    let [low, high] = [0, values.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (values[middle] <= limit) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /**
   * Evaluates the piecewise linear function through the points (xs, ys), which is constant beyond them.
   * @param {number[]} xs @param {number[]} ys @param {number} x
   */
  function interpolate(xs, ys, x) {
    if (x <= xs[0]) return ys[0];
    const next = countUpTo(xs, x);
    if (next === xs.length) return ys[next - 1];
    return ys[next - 1] + ((x - xs[next - 1]) / (xs[next] - xs[next - 1])) * (ys[next] - ys[next - 1]);
  }

  /**
   * Returns the position of the view's violation. Many events can have its time, so the completion of its last operation is preferred.
   * @param {Data} data @param {View} view
   */
  function violationAt(data, { axis, violation }) {
    const last = violation.proof.filter(([i]) => data.end[i] === violation.end && axis.end[i] < Infinity);
    return last.length > 0 ? Math.max(...last.map(([i]) => axis.end[i])) : axis.position(violation.end);
  }

  return { MARGIN, real, stretched, violationAt };
})();
