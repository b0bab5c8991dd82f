// The table of runs: sorting and filtering. The URL fragment holds the state.
"use strict";

(() => {
  const { element, count } = Dom;
  /** @type {{ runs: Run[], served: boolean }} */
  const { runs, served } = JSON.parse(document.getElementById("runs-data").textContent);
  /** @type {RunColumn[]} */
  const COLUMNS = ["verdict", "anomaly", "name", "system", "workload", "faults", "duration", "seed", "started"];
  const VERDICTS = ["running", "invalid", "unknown", "no verdict", "valid", "not counted"];
  // Number of rows that are added to the document at a time.
  const PAGE = 200;

  /** @type {Record<string, string>} */
  const state = { search: "", verdict: "", group: "", sort: "", order: "" };
  let shown = PAGE;
  for (const run of runs)
    run.text = [run.verdict, run.reason, run.testbed, run.path, ...COLUMNS.map((name) => run[name] ?? "")].join(" ").toLowerCase();

  const search = element("input", {
    type: "search",
    placeholder: "Filter, e.g. etcd partition",
    "aria-label": "Filter",
    size: "28",
    oninput: () => change({ search: search.value }),
  });
  const options = VERDICTS.map((name) => element("option", {}, name));
  const verdict = element(
    "select",
    { "aria-label": "Verdict", onchange: () => change({ verdict: verdict.value }) },
    element("option", { value: "" }, "all verdicts"),
    ...options,
  );
  const ungroup = element("button", { type: "button", onclick: () => change({ group: "" }) }, "One violation ✕");
  const summary = element("span", { id: "matches", class: "soft", "aria-live": "polite" });
  const headings = COLUMNS.map((name) =>
    element("th", { scope: "col" }, element("button", { type: "button", onclick: () => sortBy(name) }, name)),
  );
  const body = element("tbody");
  const more = element("button", { type: "button", onclick: () => render(shown + 5 * PAGE) }, "Show more");

  /** @param {RunColumn} name */
  function sortBy(name) {
    change({ sort: name, order: state.sort === name && state.order === "" ? "descending" : "" });
  }

  /** @param {Record<string, string>} values */
  function change(values) {
    Dom.setParameters(Object.assign(state, values));
    render(PAGE);
  }

  function follow() {
    const given = Dom.parameters();
    for (const name of Object.keys(state)) state[name] = given.get(name) || "";
    [search.value, verdict.value] = [state.search, state.verdict];
    render(PAGE);
  }

  /** @param {Run} run @param {RunColumn} column */
  function sortKey(run, column) {
    if (column === "verdict") return VERDICTS.indexOf(run.verdict);
    return column === "seed" ? run.seed.padStart(20) : (run[column] ?? -1);
  }

  function matching() {
    const words = state.search.toLowerCase().split(/\s+/);
    /** @type {(run: Run) => boolean} */
    const passes = (run) =>
      (!state.verdict || run.verdict === state.verdict) &&
      (!state.group || run.groups.includes(Number(state.group))) &&
      words.every((word) => run.text.includes(word));
    const column = COLUMNS.find((name) => name === state.sort) ?? "verdict";
    const sign = state.order ? -1 : 1;
    const keyed = runs.filter(passes).map((run) => ({ key: sortKey(run, column), run }));
    return keyed.sort(({ key: a }, { key: b }) => sign * (a < b ? -1 : a > b ? 1 : 0)).map(({ run }) => run);
  }

  /** @param {number} limit */
  function render(limit) {
    shown = limit;
    const found = matching();
    body.replaceChildren(...found.slice(0, shown).map(row));
    summary.textContent = `${count(found.length)} of ${count(runs.length)} runs`;
    more.hidden = found.length <= shown;
    ungroup.hidden = state.group === "";
    const order = state.order ? "descending" : "ascending";
    for (const [number, heading] of headings.entries())
      heading.setAttribute("aria-sort", COLUMNS[number] === (state.sort || "verdict") ? order : "none");
  }

  /** @param {Run} run */
  function row(run) {
    const badge = element("span", { class: `badge ${["valid", "invalid"].includes(run.verdict) ? run.verdict : "unknown"}` }, run.verdict);
    const seed = run.link ? element("a", { href: run.link }, run.seed || "report") : run.seed;
    const duration = run.duration === null ? "" : `${(run.duration / 1000).toFixed(1)} s`;
    const system = [run.system, " ", element("span", { class: "soft" }, run.testbed)];
    const cells = [
      [run.link ? element("a", { href: run.link }, badge) : badge],
      [reasonOf(run)],
      [run.name],
      system,
      [run.workload],
      [run.faults],
      [duration],
      [seed],
      [run.started],
    ];
    if (served) cells.push(run.path ? [element("a", { href: `-/archive/${run.path}` }, "download")] : []);
    return element("tr", {}, ...cells.map((children, number) => element("td", { class: COLUMNS[number] || "actions" }, ...children)));
  }

  /**
   * Renders the reason for a run's verdict. For a run without a report, it also shows the command that writes one.
   * @param {Run} run
   */
  function reasonOf(run) {
    if (!run.reason) return "";
    const command = run.command ? element("p", {}, element("code", {}, run.command)) : "";
    return element("details", {}, element("summary", {}, run.anomaly || "reason"), element("p", {}, run.reason), command);
  }

  const head = element("thead", {}, element("tr", {}, ...headings, ...(served ? [element("td")] : [])));
  const table = element("div", { class: "scroll" }, element("table", { class: "runs" }, head, body));
  document.getElementById("table").replaceChildren(element("div", { class: "toolbar" }, search, verdict, ungroup, summary), table, more);
  window.addEventListener("hashchange", () => {
    follow();
    document.getElementById("runs").scrollIntoView();
  });
  follow();
})();
