// The table of runs: sorting, filtering, and refreshing if a server has sent it. The URL fragment holds the state.
"use strict";

(() => {
  const { element, count } = Dom;
  /** @type {RunColumn[]} */
  const COLUMNS = ["verdict", "anomaly", "name", "system", "workload", "faults", "duration", "seed", "started"];
  const VERDICTS = ["running", "invalid", "unknown", "no verdict", "valid", "not counted"];
  // Number of rows that are added to the document at a time.
  const PAGE = 200;
  const INTERVAL_MS = 2000;
  // Each refresh reads all runs. Pausing for this multiple of its duration leaves most of the CPU to those in progress.
  const IDLE_FACTOR = 10;

  /** @type {Record<string, string>} */
  const state = { search: "", verdict: "", group: "", sort: "", order: "" };
  let shown = PAGE;
  let data = read(document);
  const { served } = data;
  /** The paths of the runs whose reason is expanded. */
  const expanded = new Set();

  /** @param {Document} page */
  function read(page) {
    const text = page.getElementById("runs-data").textContent;
    /** @type {{ runs: Run[], served: boolean, groups: string[] }} */
    const parsed = JSON.parse(text);
    for (const run of parsed.runs)
      run.text = [run.verdict, run.reason, run.testbed, run.path, ...COLUMNS.map((name) => run[name] ?? "")].join(" ").toLowerCase();
    return { ...parsed, text };
  }

  async function refresh() {
    const started = performance.now();
    let problem = "";
    try {
      const response = await fetch(location.pathname);
      if (!response.ok) throw new Error(await response.text());
      replace(new DOMParser().parseFromString(await response.text(), "text/html"));
    } catch (error) {
      problem = `Not updating: ${error instanceof Error ? error.message : error}`;
    }
    document.getElementById("connection").textContent = problem;
    setTimeout(refresh, Math.max(INTERVAL_MS, IDLE_FACTOR * (performance.now() - started)));
  }

  /** @param {Document} page */
  function replace(page) {
    const old = data;
    data = read(page);
    if (data.text === old.text) return;
    for (const part of ["header", "#groups"]) document.querySelector(part).replaceWith(page.querySelector(part));
    document.title = page.title;
    // The groups are numbered by size, so a new run can change their numbers.
    if (state.group !== "") {
      state.group = String(data.groups.indexOf(old.groups[Number(state.group)]));
      Dom.setParameters(state);
    }
    render(shown);
  }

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
    const keyed = data.runs.filter(passes).map((run) => ({ key: sortKey(run, column), run }));
    return keyed.sort(({ key: a }, { key: b }) => sign * (a < b ? -1 : a > b ? 1 : 0)).map(({ run }) => run);
  }

  /** @param {number} limit */
  function render(limit) {
    shown = limit;
    const found = matching();
    body.replaceChildren(...found.slice(0, shown).map(row));
    summary.textContent = `${count(found.length)} of ${count(data.runs.length)} runs`;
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
    const title = element("summary", {}, run.anomaly || "reason");
    const details = element("details", { open: run.path !== "" && expanded.has(run.path) }, title, element("p", {}, run.reason), command);
    details.addEventListener("toggle", () => expanded[details.open ? "add" : "delete"](run.path));
    return details;
  }

  const head = element("thead", {}, element("tr", {}, ...headings, ...(served ? [element("td")] : [])));
  const table = element("div", { class: "scroll" }, element("table", { class: "runs" }, head, body));
  document.getElementById("table").replaceChildren(element("div", { class: "toolbar" }, search, verdict, ungroup, summary), table, more);
  window.addEventListener("hashchange", () => {
    follow();
    document.getElementById("runs").scrollIntoView();
  });
  follow();
  if (served) setTimeout(refresh, INTERVAL_MS);
})();
