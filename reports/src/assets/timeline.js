// The interactive timeline: state, controls, and handling of the pointer, the keyboard and the URL fragment.
//
// Tests read these attributes of the body: `data-timeline` becomes "ready" or "failed", `data-operations` counts those in the page,
// `data-selected-operations` those that pass the filter, and `data-drawn` the bars of the last frame.
"use strict";

(() => {
  const { status, element, shortened, count } = Dom;
  const OVERVIEW_HEIGHT = 52;
  // Browsers limit how often the URL may change.
  const ADDRESS_DELAY_MS = 150;
  const HELP =
    "Pan: drag, or ← and →. Zoom: Ctrl + wheel (the wheel alone after clicking the timeline), or + and −. 0: whole run. v: violation. t: stretched or real time. " +
    "[ and ]: previous and next operation in the lane. ↑ and ↓: change lane. e: next operation in the violation. n and p: next and previous match. f: zoom to the selection. Esc: deselect.";
  // A longer menu of keys is slow to build, and of no use.
  const KEYS_LIMIT = 2000;

  class Timeline {
    /** @param {Data} data @param {HTMLElement} host */
    constructor(data, host) {
      this.data = data;
      this.host = host;
      /** @type {View} */
      this.view = {
        axis: Axes.real(data),
        from: 0,
        to: data.duration,
        scroll: 0,
        filter: { key: -1, hiddenFunctions: new Set(), hiddenOutcomes: new Set(), byNode: false },
        selection: null,
        violation: null,
        roles: new Map(),
        dim: true,
        found: [],
        selected: -1,
        hovered: -1,
      };
      this.foundAt = -1;
      /** @type {(() => void)[]} */
      this.boxes = [];
      this.minWindow = data.measured ? 200 : 4;
      this.frame = 0;
      /** Whether the URL has described the view. */
      this.hasAddress = false;
      this.build();
      this.painter = new Drawing.Painter(this.canvas, data);
      this.overview = new Strip.Overview(this.strip, data);
      const logs = document.getElementById("log-viewer");
      this.logs = logs && new Logs.LogViewer(data.logs, logs, (time) => this.centre(time));
      this.logs?.query.addEventListener("input", () => this.draw());
      this.listen();
      this.resize();
    }

    // ---- structure -------------------------------------------------------------------------------------------------

    build() {
      this.canvas = element("canvas", {
        tabindex: "0",
        role: "application",
        "aria-label": "Timeline of operations",
        "aria-describedby": "timeline-help",
      });
      this.spacer = element("div");
      this.scroller = element("div", { class: "scroller" }, element("div", { class: "sticky" }, this.canvas), this.spacer);
      this.strip = element("canvas", {
        class: "strip",
        role: "img",
        "aria-label": "Overview of the whole run; click or drag to move the timeline",
      });
      this.tooltip = element("div", { class: "tooltip", hidden: true });
      this.hint = element("p", { class: "hint", hidden: true }, "Click the timeline, or hold Ctrl, to zoom with the wheel.");
      this.live = element("p", { class: "unseen", "aria-live": "polite" });
      this.panel = element("div", { class: "panel" });
      this.state = element("p", { class: "soft range" });
      this.host.replaceChildren(
        this.toolbar(),
        this.legend(),
        element("div", { class: "stage" }, this.scroller, this.hint),
        this.strip,
        this.state,
        this.panel,
        element(
          "details",
          { class: "help" },
          element("summary", {}, "Mouse and keyboard controls"),
          element("p", { id: "timeline-help" }, HELP),
        ),
        this.tooltip,
        this.live,
      );
      this.host.hidden = false;
    }

    toolbar() {
      /** @type {ButtonFactory} */
      const button = (label, title, action) => element("button", { type: "button", title, "aria-label": title, onclick: action }, label);
      const bar = element("div", { class: "toolbar", role: "toolbar", "aria-label": "Timeline" });
      this.stretchedButton = button("Stretched", "Stretch time so that every label fits", () => this.switchAxis(true));
      this.realButton = button("Real time", "Draw time to scale", () => this.switchAxis(false));
      bar.append(
        element("span", { id: "axis", role: "group" }, this.stretchedButton, this.realButton),
        button("+", "Zoom in", () => this.zoom(0.5)),
        button("−", "Zoom out", () => this.zoom(2)),
        button("Whole run", "Show the whole run", () => this.whole()),
      );
      if (this.data.violations.length > 0) bar.append(this.violationChooser(button));
      bar.append(this.keyChooser(), this.groupChooser(), this.checkboxes("outcome", Columns.OUTCOMES, this.view.filter.hiddenOutcomes));
      bar.append(this.checkboxes("function", this.data.functions, this.view.filter.hiddenFunctions), this.searchBox(button));
      return bar;
    }

    /** @param {ButtonFactory} button */
    violationChooser(button) {
      const { violations } = this.data;
      if (violations.length === 1) return button("✗ Violation", "Show the violation", () => this.showViolation(violations[0]));
      this.violationSelect = element("select", {
        "aria-label": "Violation",
        onchange: () => this.showViolation(violations[Number(this.violationSelect.value)]),
      });
      this.violationSelect.append(element("option", { value: "-1", disabled: true }, `${violations.length} violations`));
      for (const [number, { violates, title }] of violations.entries()) {
        this.violationSelect.append(element("option", { value: String(number) }, `${violates ? "✗ " : ""}${shortened(title, 40)}`));
      }
      return this.violationSelect;
    }

    keyChooser() {
      const label = element("label", { hidden: this.data.keys.length === 0 }, "key ");
      this.keySelect = element("select", { onchange: () => this.chooseKey(Number(this.keySelect.value)) });
      this.keySelect.append(element("option", { value: "-1" }, "all"));
      for (const key of this.data.keys.slice(0, KEYS_LIMIT).keys()) this.offerKey(key);
      label.append(this.keySelect);
      return label;
    }

    /** @param {number} key */
    offerKey(key) {
      this.keySelect.append(element("option", { value: String(key) }, shortened(this.data.keys[key], 40)));
    }

    groupChooser() {
      const onchange = () => {
        this.view.filter.byNode = this.groupSelect.value === "node";
        this.refilter();
      };
      this.groupSelect = element("select", { id: "group", onchange }, element("option", {}, "client"), element("option", {}, "node"));
      return element("label", { hidden: !this.data.hasNodes }, "group by ", this.groupSelect);
    }

    /** @param {string} name @param {string[]} values @param {Set<number>} hidden */
    checkboxes(name, values, hidden) {
      const group = element("fieldset", {}, element("legend", { class: "unseen" }, name));
      values.slice(0, 12).forEach((value, number) => {
        const box = element("input", { type: "checkbox", checked: true });
        this.boxes.push(() => {
          box.checked = !hidden.has(number);
        });
        box.addEventListener("change", () => {
          if (box.checked) hidden.delete(number);
          else hidden.add(number);
          this.refilter();
        });
        group.append(element("label", {}, box, ` ${shortened(value, 20)}`));
      });
      return group;
    }

    /** @param {ButtonFactory} button */
    searchBox(button) {
      this.query = element("input", { type: "search", placeholder: "#index, node, value", "aria-label": "Search operations", size: "18" });
      this.matches = element("span", { class: "soft", "aria-live": "polite" });
      this.query.addEventListener("input", () => this.search());
      this.query.addEventListener("keydown", (event) => {
        if (event.key === "Enter") this.nextFound(event.shiftKey ? -1 : 1);
      });
      return element(
        "span",
        { class: "search" },
        this.query,
        button("↑", "Previous match", () => this.nextFound(-1)),
        button("↓", "Next match", () => this.nextFound(1)),
        this.matches,
      );
    }

    legend() {
      /** @type {(name: string, caption: string) => HTMLElement} */
      const sample = (name, caption) => element("span", { class: "sample" }, element("i", { class: name }), caption);
      const legend = element(
        "p",
        { class: "legend" },
        sample("ok", "ok"),
        sample("fail", "fail: did not happen"),
        sample("info", "info: outcome unknown"),
      );
      if (this.data.violations.length > 0) {
        legend.append(sample("ok proof", "part of the counterexample"));
      }
      if (this.data.violations.some(({ operation }) => operation >= 0)) {
        legend.append(sample("ok unplaceable", "the culprit"));
      }
      if (this.data.violations.some(({ proof }) => proof.some(([, , isSuspect]) => isSuspect))) {
        legend.append(sample("ok suspect", "may be the culprit"));
      }
      if (this.data.violations.some(({ omitted }) => omitted !== undefined)) {
        legend.append(sample("ok candidate", "in flight, does not help"), sample("order", "longest linearization, with numbered steps"));
      }
      const states = new Set(this.data.nodes.flatMap(({ spans }) => spans.map(([state]) => state)));
      for (const [state, caption] of [
        ["leader", "leader"],
        ["paused", "paused"],
        ["down", "down"],
        ["cut", "cut off from a majority or the clients"],
      ]) {
        if (states.has(state)) legend.append(sample(`state ${state}`, caption));
      }
      return legend;
    }

    // ---- state -----------------------------------------------------------------------------------------------------

    /** @param {boolean} stretched */
    refilter(stretched = this.view.axis.stretched) {
      const { data, view } = this;
      view.selection = Columns.select(data, view.filter);
      status.selectedOperations = String(view.selection.count);
      this.layOut(stretched);
      if (!this.keySelect.querySelector(`[value="${view.filter.key}"]`)) this.offerKey(view.filter.key);
      this.keySelect.value = String(view.filter.key);
      this.groupSelect.value = view.filter.byNode ? "node" : "client";
      for (const update of this.boxes) update();
      if (view.selected >= 0 && !Columns.passes(data, view.filter, view.selected)) this.choose(-1);
      this.search(false);
      this.draw();
    }

    /**
     * Computes the axis and the lanes. The window keeps its times, or in stretched time, as many of the last ones as fit.
     * @param {boolean} stretched
     */
    layOut(stretched) {
      const { data, view, painter } = this;
      const [from, to] = this.times();
      view.axis = stretched ? Axes.stretched(data, view, (i) => painter.neededWidth(view.roles, i)) : Axes.real(data);
      this.stretchedButton.setAttribute("aria-pressed", String(stretched));
      this.realButton.setAttribute("aria-pressed", String(!stretched));
      painter.arrange(view.selection.all.length, stretched);
      if (stretched) this.showUpTo(Math.max(view.axis.position(to), this.room()));
      else this.showWindow([from, to]);
      this.resize();
    }

    /**
     * Switches between stretched and real time, and stays with the selected operation or the violation if that is visible.
     * @param {boolean} stretched
     */
    switchAxis(stretched) {
      const { view } = this;
      const [from, to] = this.times();
      const hasSelection = view.selected >= 0 && this.isVisible(view.selected);
      this.layOut(stretched);
      if (view.violation && from <= view.violation.end && view.violation.end <= to) this.moveToViolation();
      if (hasSelection) this.reveal(view.selected);
    }

    /** Returns the times at both edges of the window. */
    times() {
      return [this.view.from, this.view.to].map(this.view.axis.time);
    }

    /** Returns the width of the lanes in pixels. */
    room() {
      return this.painter.width - Drawing.GUTTER;
    }

    /**
     * In stretched time, shows as much before `position` as is possible with every label.
     * @param {number} position
     */
    showUpTo(position) {
      this.showWindow([Math.max(0, position - this.room()), position]);
    }

    moveToViolation() {
      const { axis, violation } = this.view;
      if (!axis.stretched) return this.showWindow(violation.window);
      const at = Axes.violationAt(this.data, this.view);
      // If both do not fit, show the start of the counterexample rather than what follows the violation.
      const first = Math.min(...violation.proof.map(([i]) => axis.start[i]));
      const wanted = Math.min(Math.max(at + this.room() / 6, this.room()), first - 12 + this.room(), axis.length - Axes.MARGIN);
      this.showUpTo(Math.max(wanted, at + 24));
    }

    /** @param {number} key @param {boolean} moveToViolation */
    chooseKey(key, moveToViolation = true) {
      const { data, view } = this;
      view.filter.key = key;
      /** @type {(candidate: Violation) => boolean} */
      const fits = (candidate) => candidate && (key < 0 || candidate.key === key);
      const violation = [view.violation, ...data.violations].find(fits) || null;
      this.setViolation(violation);
      this.refilter();
      if (violation && key >= 0 && moveToViolation) this.moveToViolation();
      else if (key >= 0 && moveToViolation) this.showWindow(view.axis.stretched ? [0, this.room()] : this.extent());
    }

    /** @param {Violation} violation */
    setViolation(violation) {
      this.view.violation = violation;
      this.view.roles = Columns.evidence(violation);
      this.evidence = [...this.view.roles]
        .filter(([, { role, label }]) => label || role !== "step")
        .map(([i]) => i)
        .sort((a, b) => a - b);
      if (this.violationSelect) this.violationSelect.value = String(this.data.violations.indexOf(violation));
    }

    /** @param {Violation} violation */
    showViolation(violation) {
      this.view.filter.key = violation.key;
      this.view.filter.hiddenFunctions.clear();
      this.view.filter.hiddenOutcomes.clear();
      this.setViolation(violation);
      // A violation without operations, such as a crash, is about times.
      this.refilter(violation.proof.length > 0);
      this.moveToViolation();
      if (violation.operation >= 0) this.reveal(violation.operation);
      else if (violation.proof.length > 0) this.scrollTo(violation.proof[violation.proof.length - 1][0]);
    }

    /** Returns the time range of the operations that pass the filter, with some padding. */
    extent() {
      const { data, view } = this;
      let from = Infinity;
      let to = 0;
      for (const list of view.selection.all) {
        if (list.length === 0) continue;
        from = Math.min(from, data.start[list[0]]);
        const last = list[list.length - 1];
        to = Math.max(to, data.end[last] < Infinity ? data.end[last] : data.start[last]);
      }
      if (from > to) return [0, data.duration];
      const padding = (to - from) * 0.02 + this.minWindow;
      return [from - padding, to + padding];
    }

    whole() {
      this.showTimes([0, this.data.duration]);
    }

    /**
     * Shows an interval in real time.
     * @param {number[]} range
     */
    showTimes(range) {
      if (this.view.axis.stretched) this.layOut(false);
      this.showWindow(range);
    }

    /**
     * Shows an interval of positions on the current axis.
     * @param {number[]} range
     */
    showWindow(range) {
      const [from, to] = range;
      const { view } = this;
      const [margin, shortest] = view.axis.stretched ? [0, Axes.MARGIN] : [view.axis.length * 0.01, this.minWindow];
      const length = Math.min(Math.max(to - from, shortest), view.axis.length + 2 * margin);
      view.from = Math.max(-margin, Math.min(from, view.axis.length + margin - length));
      view.to = view.from + length;
      this.draw();
    }

    /** @param {number} factor @param {number} centre */
    zoom(factor, centre = undefined) {
      const { view } = this;
      const middle =
        centre ?? (view.selected >= 0 && this.isVisible(view.selected) ? view.axis.start[view.selected] : (view.from + view.to) / 2);
      this.showWindow([middle - (middle - view.from) * factor, middle + (view.to - middle) * factor]);
    }

    /** @param {number} time */
    centre(time) {
      const [from, to] = this.times();
      const half = Math.min(to - from, this.data.duration / 20) / 2;
      this.showTimes([time - half, time + half]);
    }

    /** @param {number} share */
    pan(share) {
      const shift = (this.view.to - this.view.from) * share;
      this.showWindow([this.view.from + shift, this.view.to + shift]);
    }

    /** @param {number} i */
    isVisible(i) {
      const { axis, from, to } = this.view;
      return axis.start[i] <= to && Math.min(axis.end[i], axis.length) >= from;
    }

    /**
     * Selects an operation and scrolls it into view, horizontally and vertically.
     * @param {number} i @param {boolean} move
     */
    choose(i, move = true) {
      this.view.selected = i;
      this.panel.replaceChildren();
      if (i >= 0) {
        if (move) this.reveal(i);
        this.panel.append(this.table(i));
        this.live.textContent = Columns.details(this.data, i, this.view.roles)
          .map((row) => row.join(" "))
          .join("; ");
      }
      this.draw();
    }

    /** @param {number} i */
    reveal(i) {
      const { view } = this;
      if (!this.isVisible(i)) {
        const length = view.to - view.from;
        this.showWindow([view.axis.start[i] - length / 3, view.axis.start[i] + (length * 2) / 3]);
      }
      this.scrollTo(i);
    }

    /** @param {number} i */
    scrollTo(i) {
      const { view, painter } = this;
      const room = painter.height - painter.layout.header;
      const top = view.selection.laneOf[i] * painter.layout.lane;
      if (top < view.scroll || top + painter.layout.lane > view.scroll + room) this.scroller.scrollTop = Math.max(0, top - room / 2);
    }

    /** @param {number} i */
    focusOn(i) {
      if (this.view.axis.stretched) return this.showUpTo(this.view.axis.start[i] + (this.room() * 2) / 3);
      const end = Math.min(this.data.end[i], this.data.duration);
      const length = Math.max(end - this.data.start[i], this.minWindow * 5);
      this.showWindow([this.data.start[i] - length, end + length]);
    }

    /**
     * Shows an operation, and resets the filter if that would hide it.
     * @param {number} index
     */
    goTo(index) {
      const { data, view } = this;
      const i = Columns.byIndex(data, index);
      if (i < 0) return this.sayMissing(`Operation #${index}`);
      /** @type {(violation: Violation) => boolean} */
      const involves = (v) => v && (v.operation === i || [v.proof, v.candidates, v.steps].some((rows) => rows.some(([o]) => o === i)));
      const violation = [view.violation, ...data.violations].find(involves);
      if (!Columns.passes(data, view.filter, i) || (violation && violation !== view.violation)) {
        view.filter.hiddenFunctions.clear();
        view.filter.hiddenOutcomes.clear();
        if (violation) this.showViolation(violation);
        else this.chooseKey(data.key[i], false);
      }
      const length = Math.min(data.end[i], data.duration) - data.start[i];
      const inWindow = violation && data.start[i] >= violation.window[0] && data.start[i] <= violation.window[1];
      if (inWindow) this.moveToViolation();
      else if (view.to - view.from > 200 * Math.max(length, this.minWindow)) this.focusOn(i);
      this.choose(i);
    }

    /** @param {string} what */
    sayMissing(what) {
      this.choose(-1);
      this.panel.append(`${what} is not in this page.`);
    }

    /** @param {boolean} jump */
    search(jump = true) {
      const { data, view } = this;
      view.found = this.query.value.trim() === "" ? [] : Columns.search(data, view.selection, this.query.value);
      this.foundAt = -1;
      const number = count(view.found.length);
      this.matches.textContent = this.query.value.trim() === "" ? "" : ` ${number} found${data.count < data.total ? " in this page" : ""}`;
      if (jump && view.found.length === 1) this.nextFound(1);
      this.draw();
    }

    /** @param {number} step */
    nextFound(step) {
      const { found } = this.view;
      if (found.length === 0) return;
      this.foundAt = (this.foundAt + step + found.length) % found.length;
      this.matches.textContent = ` ${count(this.foundAt + 1)} of ${count(found.length)}`;
      if (Columns.passes(this.data, this.view.filter, found[this.foundAt])) this.choose(found[this.foundAt]);
      else this.goTo(this.data.index[found[this.foundAt]]);
    }

    /** Shows the selected violation, or else the one that the page opens on. */
    returnToViolation() {
      const { violations } = this.data;
      const violation = this.view.violation ?? violations.find(({ leads }) => leads) ?? violations[0];
      if (violation) this.showViolation(violation);
    }

    nextEvidence() {
      const shown = () => (this.evidence ?? []).filter((i) => Columns.passes(this.data, this.view.filter, i));
      if (shown().length === 0) this.returnToViolation();
      const evidence = shown();
      if (evidence.length > 0) this.choose(evidence[(evidence.indexOf(this.view.selected) + 1) % evidence.length]);
    }

    /**
     * Selects the previous or next operation in the lane. Without a selection, selects the first visible operation.
     * @param {number} step
     */
    neighbour(step) {
      const { data, view } = this;
      if (view.selected < 0) {
        const first = view.selection.all
          .map((list) => list[Columns.lowerBound(list, view.axis.start, view.from)])
          .filter((i) => i !== undefined);
        if (first.length > 0) this.choose(first.reduce((a, b) => (data.start[b] < data.start[a] ? b : a)));
        return;
      }
      const list = view.selection.all[view.selection.laneOf[view.selected]];
      const at = list.indexOf(view.selected) + step;
      if (at >= 0 && at < list.length) this.choose(list[at]);
    }

    /** @param {number} step */
    otherLane(step) {
      const { data, view } = this;
      if (view.selected < 0) return this.neighbour(1);
      for (let lane = view.selection.laneOf[view.selected] + step; lane >= 0 && lane < view.selection.all.length; lane += step) {
        const list = view.selection.all[lane];
        if (list.length === 0) continue;
        const at = Math.min(list.length - 1, Columns.lowerBound(list, data.start, data.start[view.selected]));
        return this.choose(list[at]);
      }
    }

    // ---- URL fragment ----------------------------------------------------------------------------------------------

    /** Returns the view as URL parameters, which `follow` restores. */
    address() {
      const { data, view } = this;
      return {
        violation: view.violation ? String(data.violations.indexOf(view.violation)) : "",
        key: view.filter.key >= 0 ? data.keys[view.filter.key] : "",
        group: view.filter.byNode ? "node" : "",
        "hide-functions": [...view.filter.hiddenFunctions].join("_"),
        "hide-outcomes": [...view.filter.hiddenOutcomes].join("_"),
        search: this.query.value,
        "search-logs": this.logs?.query.value ?? "",
        op: view.selected >= 0 ? String(data.index[view.selected]) : "",
        time: view.axis.stretched ? "stretched" : "",
        scroll: this.scroller.scrollTop > 0 ? String(Math.round(this.scroller.scrollTop)) : "",
        // Stretched positions depend on the fonts, so the address has times.
        window: this.times()
          .map((time) => Number(time.toFixed(6)))
          .join("_"),
      };
    }

    /** Leaves the URL alone until the reader changes the view, so that a reload still opens at the top of the page. */
    updateAddress() {
      const address = this.address();
      if (JSON.stringify(address) === this.lastAddress) return;
      this.lastAddress = JSON.stringify(address);
      this.hasAddress = true;
      Dom.setParameters(address);
    }

    /**
     * A link to a section has replaced the fragment. Puts the view back into it.
     * @param {string} url
     */
    keepAddress(url) {
      const section = new URL(url).hash.slice(1);
      if (!document.getElementById(section)) return;
      const address = this.address();
      if (!this.hasAddress && JSON.stringify(address) === this.lastAddress) return;
      this.lastAddress = JSON.stringify(address);
      this.hasAddress = true;
      Dom.setParameters({ ...address, section });
    }

    /**
     * Shows the first violation with this name, and returns its explanation, expanded.
     * @param {string} name
     */
    open(name) {
      const number = this.data.violations.findIndex((violation) => violation.name === name && violation.violates);
      if (number < 0) return null;
      this.showViolation(this.data.violations[number]);
      const article = document.querySelector(`a.show[href="#violation=${number}"]`)?.closest("details");
      for (let details = article; details; details = details.parentElement.closest("details")) details.open = true;
      return article ?? this.host.parentElement;
    }

    /**
     * Applies the URL fragment, and returns the element to scroll to, if it refers to the timeline. Links in the page use `violation=0`,
     * `key=7`, `op=123` and `t=1000000-2000000` (nanoseconds), and the index uses `show=NAME`. A fragment with `window` describes a complete view.
     * @param {string} [url]
     */
    follow(url) {
      const given = Dom.parameters(url);
      const violation = this.data.violations[Number.parseInt(given.get("violation"), 10)];
      if (given.has("window")) {
        this.restore(given, violation);
        return document.getElementById(given.get("section")) ?? this.host.parentElement;
      }
      if (given.has("show")) return this.open(given.get("show"));
      if (violation?.window) this.showViolation(violation);
      if (this.findKey(given.get("key")) >= 0) this.chooseKey(this.findKey(given.get("key")));
      else if (given.has("key")) this.sayMissing(`Key ${given.get("key")}`);
      if (given.has("t")) this.followTime(given.get("t"));
      if (given.has("op")) this.goTo(Number(given.get("op")));
      return ["violation", "key", "t", "op"].some((name) => given.has(name)) ? this.host.parentElement : null;
    }

    /** @param {URLSearchParams} given @param {Violation} violation */
    restore(given, violation) {
      const { data, view } = this;
      /** @type {(name: string) => number[]} */
      const numbers = (name) => (given.get(name) ? given.get(name).split("_").map(Number).filter(Number.isFinite) : []);
      for (const [name, hidden] of Object.entries({
        "hide-functions": view.filter.hiddenFunctions,
        "hide-outcomes": view.filter.hiddenOutcomes,
      })) {
        hidden.clear();
        for (const number of numbers(name)) hidden.add(number);
      }
      view.filter.key = this.findKey(given.get("key"));
      view.filter.byNode = given.get("group") === "node";
      this.query.value = given.get("search") || "";
      this.logs?.search(given.get("search-logs") || "");
      this.setViolation(violation?.window ? violation : null);
      this.refilter(given.get("time") === "stretched");
      const selected = given.has("op") ? Columns.byIndex(data, Number(given.get("op"))) : -1;
      this.choose(selected >= 0 && Columns.passes(data, view.filter, selected) ? selected : -1);
      if (numbers("window").length === 2) this.showWindow(numbers("window").map(view.axis.position));
      this.scroller.scrollTop = numbers("scroll")[0] ?? 0;
    }

    /**
     * Returns the position of a key, or -1. The quotes of a string are optional.
     * @param {string | null} key */
    findKey(key) {
      const { keys } = this.data;
      return key === null ? -1 : keys.includes(key) ? keys.indexOf(key) : keys.indexOf(JSON.stringify(key));
    }

    /** @param {string} range */
    followTime(range) {
      const [from, to] = range.split("-").map(Number);
      if (!Number.isFinite(from)) return;
      if (!Number.isFinite(to)) return this.centre(from);
      const padding = Math.max((to - from) * 0.1, this.minWindow);
      this.showTimes([from - padding, to + padding]);
    }

    // ---- pointer and keyboard --------------------------------------------------------------------------------------

    listen() {
      const { canvas, scroller, strip } = this;
      canvas.addEventListener("pointerdown", (event) => this.grab(event));
      canvas.addEventListener("pointermove", (event) => this.hover(event));
      canvas.addEventListener("pointerleave", () => this.unhover());
      canvas.addEventListener("dblclick", (event) => this.zoom(0.4, this.painter.positionAt(this.view, this.position(event)[0])));
      canvas.addEventListener("wheel", (event) => this.wheel(event), { passive: false });
      canvas.addEventListener("keydown", (event) => this.key(event));
      scroller.addEventListener("scroll", () => {
        this.view.scroll = scroller.scrollTop;
        this.draw();
      });
      strip.addEventListener("pointerdown", (event) => this.grabOverview(event));
      new ResizeObserver(() => this.resize()).observe(this.host);
      window.matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
        this.painter.restyle();
        this.overview.painter.restyle();
        this.draw();
      });
      /** @type {(url?: string) => void} */
      const follow = (url) => {
        const target = this.follow(url);
        if (!target) return this.keepAddress(url ?? location.href);
        this.hasAddress = true;
        target.scrollIntoView({ block: "start" });
      };
      // `updateAddress` may have replaced the fragment again by the time that the event arrives.
      window.addEventListener("hashchange", (event) => follow(event.newURL));
      // Clicking a link to the current fragment fires no hashchange event, but should still navigate.
      document.addEventListener("click", (event) => {
        const link = event.target instanceof Element && event.target.closest('a[href^="#"]');
        if (link && link.getAttribute("href") === location.hash) follow();
      });
    }

    /** @param {MouseEvent} event */
    position(event) {
      const box = event.currentTarget ? this.canvas.getBoundingClientRect() : { left: 0, top: 0 };
      return [event.clientX - box.left, event.clientY - box.top];
    }

    /** @param {WheelEvent} event */
    wheel(event) {
      const horizontal = Math.abs(event.deltaX) > Math.abs(event.deltaY) || event.shiftKey;
      if (horizontal) {
        event.preventDefault();
        this.pan(((event.deltaX || event.deltaY) / this.painter.width) * 1.2);
      } else if (event.ctrlKey || event.metaKey || document.activeElement === this.canvas) {
        event.preventDefault();
        const pixels = event.deltaMode === 1 ? event.deltaY * 30 : event.deltaY;
        this.zoom(Math.exp(Math.max(-200, Math.min(200, pixels)) * 0.003), this.painter.positionAt(this.view, this.position(event)[0]));
      } else {
        this.hint.hidden = false;
      }
    }

    /**
     * A drag pans, and a click selects.
     * @param {PointerEvent} event
     */
    grab(event) {
      if (event.button !== 0) return;
      const { canvas, view } = this;
      const begin = { x: event.clientX, y: event.clientY, from: view.from, to: view.to, scroll: this.scroller.scrollTop };
      const perPixel = (view.to - view.from) / (this.painter.width - Drawing.GUTTER);
      let moved = false;
      canvas.setPointerCapture(event.pointerId);
      this.hint.hidden = true;
      /** @type {(next: PointerEvent) => void} */
      const move = (next) => {
        const shift = next.clientX - begin.x;
        if (Math.abs(shift) + Math.abs(next.clientY - begin.y) > 4) moved = true;
        if (!moved) return;
        canvas.classList.add("grabbing");
        this.showWindow([begin.from - shift * perPixel, begin.to - shift * perPixel]);
        this.scroller.scrollTop = begin.scroll - (next.clientY - begin.y);
      };
      /** @type {(last: PointerEvent) => void} */
      const end = (last) => {
        canvas.classList.remove("grabbing");
        canvas.removeEventListener("pointermove", move);
        canvas.removeEventListener("pointerup", end);
        canvas.removeEventListener("pointercancel", end);
        if (moved || last.type === "pointercancel") return;
        const box = canvas.getBoundingClientRect();
        const hit = this.painter.hit(view, last.clientX - box.left, last.clientY - box.top);
        if (hit?.fault) this.followTime(`${hit.fault.times[0]}-${hit.fault.times[3]}`);
        else this.choose(hit && hit.operation !== undefined ? hit.operation : -1, false);
      };
      canvas.addEventListener("pointermove", move);
      canvas.addEventListener("pointerup", end);
      canvas.addEventListener("pointercancel", end);
    }

    /** @param {PointerEvent} event */
    hover(event) {
      if (event.buttons !== 0) return this.unhover();
      const [x, y] = this.position(event);
      const hit = this.painter.hit(this.view, x, y);
      const operation = hit && hit.operation !== undefined ? hit.operation : -1;
      if (operation !== this.view.hovered) {
        this.view.hovered = operation;
        this.draw();
      }
      if (!hit) return this.unhover();
      this.canvas.style.cursor = "pointer";
      this.tooltip.replaceChildren(this.hitTable(hit));
      const graph = hit.fault && document.querySelector(`#fault-${this.data.faults.indexOf(hit.fault)} svg`);
      if (graph) this.tooltip.append(graph.cloneNode(true));
      this.tooltip.hidden = false;
      const width = this.tooltip.offsetWidth;
      const height = this.tooltip.offsetHeight;
      const left = event.clientX + 16 + width > window.innerWidth ? event.clientX - 16 - width : event.clientX + 16;
      const top = event.clientY + 18 + height > window.innerHeight ? event.clientY - 12 - height : event.clientY + 18;
      this.tooltip.style.left = `${Math.max(4, left)}px`;
      this.tooltip.style.top = `${Math.max(4, top)}px`;
    }

    unhover() {
      this.canvas.style.cursor = "";
      this.tooltip.hidden = true;
      if (this.view.hovered >= 0) {
        this.view.hovered = -1;
        this.draw();
      }
    }

    /** @param {Hit} hit */
    hitTable(hit) {
      if (hit.operation !== undefined) return this.table(hit.operation);
      if (hit.node) {
        const state = Columns.describeNode(this.data, hit.node, ...hit.times);
        return rowsTable([
          ["node", state],
          ["at", Columns.time((hit.times[0] + hit.times[1]) / 2)],
        ]);
      }
      const { fault } = hit;
      const rows = [
        ["fault", `${this.data.kinds[fault.kind]} (${fault.id})`],
        ["details", fault.what],
      ];
      if (fault.nodes) rows.push(["nodes", fault.nodes]);
      rows.push(["applied", Columns.time(fault.times[0])], ["undone", fault.open ? "never" : Columns.time(fault.times[3])]);
      rows.push(["duration", Columns.duration(fault.times[3] - fault.times[0])], ["took effect?", fault.effect]);
      if (fault.evidence) rows.push(["evidence", fault.evidence]);
      if (fault.error) rows.push(["error", fault.error]);
      return rowsTable(rows);
    }

    /** @param {number} i */
    table(i) {
      return rowsTable(Columns.details(this.data, i, this.view.roles));
    }

    /**
     * Dragging the overview's window moves it, dragging an edge resizes it, and clicking elsewhere centres it there.
     * @param {PointerEvent} event
     */
    grabOverview(event) {
      const { strip, overview, view } = this;
      const box = strip.getBoundingClientRect();
      /** @type {(pointer: PointerEvent) => number} */
      const positionOf = (pointer) => view.axis.position(overview.timeAt(pointer.clientX - box.left));
      const x = event.clientX - box.left;
      /** @type {(time: number) => boolean} */
      const near = (time) => !view.axis.stretched && Math.abs(overview.x(time) - x) < 6;
      const edge = near(view.from) ? "from" : near(view.to) ? "to" : "";
      const length = view.to - view.from;
      const inside = positionOf(event) > view.from && positionOf(event) < view.to;
      const offset = inside ? positionOf(event) - view.from : length / 2;
      strip.setPointerCapture(event.pointerId);
      /** @type {(next: PointerEvent) => void} */
      const move = (next) => {
        const position = positionOf(next);
        if (edge === "from") this.showWindow([Math.min(position, view.to - this.minWindow), view.to]);
        else if (edge === "to") this.showWindow([view.from, Math.max(position, view.from + this.minWindow)]);
        else this.showWindow([position - offset, position - offset + length]);
      };
      const end = () => {
        strip.removeEventListener("pointermove", move);
        strip.removeEventListener("pointerup", end);
        strip.removeEventListener("pointercancel", end);
      };
      if (edge === "") move(event);
      strip.addEventListener("pointermove", move);
      strip.addEventListener("pointerup", end);
      strip.addEventListener("pointercancel", end);
    }

    /** @param {KeyboardEvent} event */
    key(event) {
      if (event.ctrlKey || event.metaKey || event.altKey) return;
      /** @type {Record<string, () => unknown>} */
      const actions = {
        ArrowLeft: () => this.pan(-0.2),
        ArrowRight: () => this.pan(0.2),
        ArrowUp: () => this.otherLane(-1),
        ArrowDown: () => this.otherLane(1),
        "+": () => this.zoom(0.6),
        "=": () => this.zoom(0.6),
        "-": () => this.zoom(1 / 0.6),
        0: () => this.whole(),
        Home: () => this.whole(),
        "[": () => this.neighbour(-1),
        "]": () => this.neighbour(1),
        t: () => this.switchAxis(!this.view.axis.stretched),
        e: () => this.nextEvidence(),
        n: () => this.nextFound(1),
        p: () => this.nextFound(-1),
        v: () => this.returnToViolation(),
        f: () => this.view.selected >= 0 && this.focusOn(this.view.selected),
        "/": () => this.query.focus(),
        Escape: () => this.choose(-1),
      };
      const action = actions[event.key];
      if (!action) return;
      event.preventDefault();
      action();
    }

    // ---- drawing ---------------------------------------------------------------------------------------------------

    resize() {
      const width = Math.max(280, this.host.clientWidth - 2);
      const limit = Math.max(this.painter.layout.header + 220, Math.round(window.innerHeight * 0.72));
      const height = Math.min(this.painter.layout.height, limit);
      this.spacer.style.height = `${this.painter.layout.height - height}px`;
      if (this.painter.width === width && this.painter.height === height) return;
      const perPixel = (this.view.to - this.view.from) / this.room();
      this.scroller.style.height = `${height}px`;
      this.painter.resize(width, height);
      this.overview.resize(width, OVERVIEW_HEIGHT);
      if (this.view.axis.stretched) this.showWindow([this.view.to - perPixel * this.room(), this.view.to]);
      if (this.view.selection) this.paint();
    }

    draw() {
      if (this.frame === 0) this.frame = requestAnimationFrame(() => this.paint());
    }

    paint() {
      this.frame = 0;
      if (!this.view.selection) return;
      status.drawn = String(this.painter.draw(this.view));
      this.overview.draw(this.view);
      const { view, data } = this;
      const key = view.filter.key >= 0 ? `key ${shortened(data.keys[view.filter.key], 40)}, ` : "";
      const [left, right] = this.times();
      const [from, to] = [Math.max(0, left), Math.min(data.duration, right)];
      this.state.textContent = `${key}${count(view.selection.count)} of ${count(data.total)} operations; ${Columns.time(from)} – ${Columns.time(to)} (${Columns.duration(to - from)})`;
      if (this.logs) this.logs.follow(left, right, view.violation?.violates ? view.violation.end : null);
      clearTimeout(this.addressTimer);
      this.addressTimer = setTimeout(() => this.updateAddress(), ADDRESS_DELAY_MS);
    }
  }

  /** @param {string[][]} rows */
  function rowsTable(rows) {
    const table = element("table");
    for (const [name, text] of rows) table.append(element("tr", {}, element("th", { scope: "row" }, name), element("td", {}, text)));
    return table;
  }

  /**
   * Hovering over a row of the explanation highlights its operation in the timeline.
   * @param {Timeline} timeline
   */
  function connectRows(timeline) {
    /** @type {NodeListOf<HTMLElement>} */
    const rows = document.querySelectorAll("#explanation tr[data-operation]");
    for (const row of rows) {
      row.addEventListener("pointerenter", () => {
        timeline.view.hovered = Columns.byIndex(timeline.data, Number(row.dataset.operation));
        timeline.draw();
      });
      row.addEventListener("pointerleave", () => timeline.unhover());
    }
  }

  function copyButton() {
    const button = document.getElementById("copy");
    if (!button || !navigator.clipboard) return;
    button.hidden = false;
    button.addEventListener("click", async () => {
      await navigator.clipboard.writeText(document.getElementById("command").textContent);
      button.textContent = "Copied";
    });
  }

  /** Keeps the target of a link below the navigation bar, which has several rows in a narrow window. */
  function scrollPastNavigation() {
    const bar = document.querySelector("nav");
    if (!bar) return;
    const fit = () => {
      document.documentElement.style.scrollPaddingTop = `${bar.offsetHeight + 10}px`;
    };
    fit();
    window.addEventListener("resize", fit);
  }

  function start() {
    const data = Columns.decode(document.getElementById("timeline-data").textContent);
    status.operations = String(data.count);
    const timeline = new Timeline(data, document.getElementById("interactive"));
    const first = data.violations.find(({ leads }) => leads);
    if (first) timeline.showViolation(first);
    else timeline.refilter();
    const followed = timeline.follow();
    timeline.hasAddress = followed !== null;
    timeline.lastAddress = JSON.stringify(timeline.address());
    timeline.paint();
    document.documentElement.classList.add("interactive");
    connectRows(timeline);
    copyButton();
    scrollPastNavigation();
    status.timeline = "ready";
    followed?.scrollIntoView({ block: "start" });
  }

  try {
    start();
  } catch (error) {
    status.errors = String(Number(status.errors) + 1);
    status.timeline = "failed";
    document.getElementById("interactive").hidden = true;
    document.documentElement.classList.remove("interactive");
    console.error(error);
  }
})();
