// Helpers that all pages share. Tests read the body's attribute `data-errors`, which counts script errors.
"use strict";
const Labrys = {};

(() => {
  const status = document.body.dataset;
  status.errors = "0";
  window.addEventListener("error", () => (status.errors = String(Number(status.errors) + 1)));

  // Creates an element. Strings among `children` become text nodes, so they need no escaping.
  function element(name, attributes = {}, ...children) {
    const node = document.createElement(name);
    for (const [attribute, value] of Object.entries(attributes)) {
      if (attribute.startsWith("on")) node.addEventListener(attribute.slice(2), value);
      else if (typeof value === "boolean") node.toggleAttribute(attribute, value);
      else node.setAttribute(attribute, value);
    }
    node.append(...children);
    return node;
  }

  const shortened = (text, limit) => (text.length > limit ? `${text.slice(0, limit)}…` : text);
  const count = (number) => number.toLocaleString("en");

  // Returns the parameters in the URL fragment, `#name=value&…`.
  const parameters = (url = location.href) => new URLSearchParams(new URL(url).hash.slice(1));

  // Replaces the URL fragment with the non-empty `values`, without adding an entry to the browser's history.
  function setParameters(values) {
    const given = new URLSearchParams(Object.entries(values).filter(([, value]) => value !== ""));
    history.replaceState(null, "", `#${given}`);
  }

  Object.assign(Labrys, { status, element, shortened, count, parameters, setParameters });
})();
