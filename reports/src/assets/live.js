// Refreshes the page of a run in progress, and moves on to its report when that exists. `data-updates` of the body counts the refreshes.
"use strict";

(() => {
  const INTERVAL_MS = 1000;
  // Each refresh checks the whole history. Pausing for this multiple of its duration leaves most of the CPU to the run.
  const IDLE_FACTOR = 4;

  async function refresh() {
    const started = performance.now();
    const connection = document.getElementById("connection");
    try {
      const response = await fetch(location.pathname, { redirect: "manual" });
      if (response.type === "opaqueredirect") return location.reload();
      if (!response.ok) throw new Error(await response.text());
      replace(new DOMParser().parseFromString(await response.text(), "text/html"));
      connection.textContent = "";
    } catch (error) {
      connection.textContent = `Not updating: ${error instanceof Error ? error.message : error}`;
    }
    setTimeout(refresh, Math.max(INTERVAL_MS, IDLE_FACTOR * (performance.now() - started)));
  }

  /** @param {Document} page */
  function replace(page) {
    const [old, main] = [document.querySelector("main"), page.querySelector("main")];
    const open = [...old.querySelectorAll("details")].map((details) => details.open);
    main.querySelectorAll("details").forEach((details, number) => {
      details.open = open[number] ?? details.open;
    });
    old.replaceWith(main);
    dropDeadLinks();
    document.title = page.title;
    Dom.status.updates = String(Number(Dom.status.updates || 0) + 1);
  }

  /** The explanations link to a timeline and to logs, which only the report has. */
  function dropDeadLinks() {
    for (const link of document.querySelectorAll('a[href^="#"]')) {
      if (document.getElementById(link.getAttribute("href").slice(1))) continue;
      if (link.classList.contains("show")) link.remove();
      else link.removeAttribute("href");
    }
  }

  dropDeadLinks();
  setTimeout(refresh, INTERVAL_MS);
})();
