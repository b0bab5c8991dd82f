// The log viewer. It shows the merged lines in the timeline's window, or all lines that match a search.
"use strict";

// biome-ignore lint/correctness/noUnusedVariables: the scripts that follow in the page use it.
const Logs = (() => {
  const { element, count } = Dom;
  // Maximum number of lines in the document.
  const LIMIT = 300;
  // Number of lines before and after the window. A window of a few milliseconds would otherwise be empty.
  const CONTEXT = 8;

  class LogViewer {
    /**
     * `onPick` is called with the time of a line that the reader clicks.
     * @param {LogRow[]} lines @param {HTMLElement} host @param {(time: number) => void} onPick
     */
    constructor(lines, host, onPick) {
      this.lines = lines.map(([time, source, text]) => ({ time, source, text, lower: `${source} ${text}`.toLowerCase() }));
      this.onPick = onPick;
      this.hidden = new Set();
      /** @type {{ from: number, to: number, violation: number | null }} */
      this.window = { from: 0, to: 0, violation: null };
      this.query = element("input", {
        type: "search",
        placeholder: "Search all logs",
        "aria-label": "Search all logs",
        oninput: () => this.filter(),
      });
      this.summary = element("span", { class: "soft" });
      this.body = element("tbody");
      // The position of the first line in the document among the matching ones.
      this.begin = 0;
      this.earlier = element("button", { type: "button", onclick: () => this.render(this.begin - LIMIT) }, "Earlier lines");
      this.later = element("button", { type: "button", onclick: () => this.render(this.begin + LIMIT) }, "Later lines");
      this.box = element(
        "div",
        { class: "lines", tabindex: "0", role: "group", "aria-label": "Log lines" },
        element("table", { class: "log" }, this.body),
      );
      host.replaceChildren(
        element("div", { class: "toolbar" }, this.query, this.sources(), this.summary, this.earlier, this.later),
        this.box,
      );
      this.matching = this.lines;
    }

    sources() {
      const names = [...new Set(this.lines.map((line) => line.source))].sort((a, b) => a.length - b.length || (a < b ? -1 : 1));
      /** @type {(name: string) => HTMLElement} */
      const checkbox = (name) => {
        const box = element("input", { type: "checkbox", checked: true });
        box.addEventListener("change", () => {
          this.hidden[box.checked ? "delete" : "add"](name);
          this.filter();
        });
        return element("label", {}, box, ` ${name}`);
      };
      return element("fieldset", {}, element("legend", { class: "unseen" }, "source"), ...names.map(checkbox));
    }

    /** @param {string} text */
    search(text) {
      this.query.value = text;
      this.filter();
    }

    filter() {
      const wanted = this.query.value.trim().toLowerCase();
      this.matching = this.lines.filter((line) => !this.hidden.has(line.source) && line.lower.includes(wanted));
      this.render();
    }

    /**
     * Shows the lines from `from` to `to`. `violation` is the time of the selected violation, or null.
     * @param {number} from @param {number} to @param {number | null} violation
     */
    follow(from, to, violation) {
      const old = this.window;
      if (old.from === from && old.to === to && old.violation === violation) return;
      this.window = { from, to, violation };
      // A click on a match moves the timeline, and must not turn the page.
      const { scrollTop } = this.box;
      const isSearch = this.query.value.trim() !== "";
      this.render(isSearch ? this.begin : undefined);
      if (isSearch) this.box.scrollTop = scrollTop;
    }

    /**
     * Returns the number of matching lines before `time`.
     * @param {number} time
     */
    before(time) {
      const at = this.matching.findIndex((line) => line.time >= time);
      return at < 0 ? this.matching.length : at;
    }

    /** @param {number} [wanted] The first line to show. By default, the lines surround the violation or begin with the window. */
    render(wanted) {
      const { from, to, violation } = this.window;
      const isSearch = this.query.value.trim() !== "";
      const [first, end] = [this.before(from), this.before(to + 1)];
      const [low, high] = isSearch
        ? [0, this.matching.length]
        : [Math.max(0, first - CONTEXT), Math.min(this.matching.length, end + CONTEXT)];
      const isMarked = violation !== null && (isSearch || (violation >= from && violation <= to));
      const focus = isMarked ? this.before(violation + 1) : first;
      const begin = Math.max(low, Math.min(wanted ?? focus - LIMIT / 2, high - LIMIT));
      const last = Math.min(high, begin + LIMIT);
      const rows = this.matching.slice(begin, last).map((line) => this.row(line));
      const isCut = rows.length < high - low;
      const cut = isCut ? `; showing ${isSearch ? `${count(begin + 1)} to ${count(last)}` : LIMIT}` : "";
      this.begin = begin;
      this.earlier.hidden = this.later.hidden = !isCut;
      this.earlier.disabled = begin === low;
      this.later.disabled = last === high;
      this.summary.textContent = isSearch
        ? `${count(high)} of ${count(this.lines.length)} lines match${cut}`
        : `${count(end - first)} of ${count(this.lines.length)} lines are in the timeline's window${cut}`;
      if (isMarked && begin <= focus && focus <= last) rows.splice(focus - begin, 0, marker(violation));
      this.body.replaceChildren(...rows);
      const anchor = wanted === undefined && rows[focus - begin];
      this.box.scrollTop = anchor ? anchor.offsetTop - this.box.clientHeight * (isMarked ? 0.7 : 0.2) : 0;
    }

    /** @param {{ time: number, source: string, text: string }} line */
    row(line) {
      const isOutside = line.time < this.window.from || line.time > this.window.to;
      const time = element(
        "button",
        { type: "button", title: "Move the timeline here", onclick: () => this.onPick(line.time) },
        Columns.time(line.time),
      );
      const cells = [element("td", { class: "times" }, time), element("th", { scope: "row" }, line.source), element("td", {}, line.text)];
      return element("tr", { class: isOutside ? "outside" : "inside" }, ...cells);
    }
  }

  /** @param {number} time */
  function marker(time) {
    return element(
      "tr",
      { class: "marker" },
      element("td", { class: "times" }, Columns.time(time)),
      element("td", { colspan: "2" }, "✗ violation"),
    );
  }

  return { LogViewer };
})();
