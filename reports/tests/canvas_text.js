// Records the text and the dots of the timeline's next frame. It watches the canvas and measures the glyphs, so it relies on none of the
// timeline's own bookkeeping.
if (!window.canvasText) {
  const context = document.querySelector("#interactive canvas").getContext("2d");
  const seen = { boxes: [], dots: [] };
  const watch = (method, observe) => {
    const original = context[method].bind(context);
    context[method] = (...values) => {
      observe(...values);
      original(...values);
    };
  };
  // A frame begins by filling the canvas.
  watch("fillRect", (x, y) => x === 0 && y === 0 && Object.assign(seen, { boxes: [], dots: [] }));
  watch("arc", (x) => seen.dots.push(x));
  watch("fillText", (text, x, y) => {
    const size = context.measureText(text);
    const [left, right] = [x - size.actualBoundingBoxLeft, x + size.actualBoundingBoxRight];
    if (text) seen.boxes.push({ text, left, right, top: y - size.actualBoundingBoxAscent, bottom: y + size.actualBoundingBoxDescent });
  });
  const overlap = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
  const overlaps = (a, at) => seen.boxes.slice(0, at).flatMap((b) => (overlap(a, b) ? [`${a.text} covers ${b.text}`] : []));
  seen.result = () => [seen.boxes.map(({ text }) => text), seen.boxes.flatMap(overlaps)];
  window.canvasText = seen;
}
window.canvasText.boxes = [];
document.querySelector(".scroller").dispatchEvent(new Event("scroll"));
