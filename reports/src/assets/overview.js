// Draws the overview strip below the timeline.
"use strict";

// biome-ignore lint/correctness/noUnusedVariables: the scripts that follow in the page use it.
const Strip = (() => {
  const { GUTTER, Painter } = Drawing;

  // Shows the whole run: operation density, faults, violations, and the timeline's current window.
  class Overview {
    /** @param {HTMLCanvasElement} canvas @param {Data} data */
    constructor(canvas, data) {
      this.painter = new Painter(canvas, data);
      this.data = data;
      this.density = null;
    }

    /** @param {number} width @param {number} height */
    resize(width, height) {
      this.painter.resize(width, height);
      this.density = null;
    }

    /** @param {number} time */
    x(time) {
      return GUTTER + (time / this.data.duration) * (this.painter.width - GUTTER);
    }

    /** @param {number} x */
    timeAt(x) {
      return ((x - GUTTER) / (this.painter.width - GUTTER)) * this.data.duration;
    }

    /** @param {View} view */
    draw(view) {
      const { context, colours, width, height } = this.painter;
      const buckets = Math.max(1, Math.floor((width - GUTTER) / 2));
      if (!this.density || this.selection !== view.selection) {
        this.density = Columns.density(this.data, view.selection, buckets);
        this.selection = view.selection;
      }
      context.textBaseline = "middle";
      context.fillStyle = colours.paper;
      context.fillRect(0, 0, width, height);
      context.fillStyle = colours.band;
      context.fillRect(GUTTER, 0, width - GUTTER, height);
      this.painter.text("overview", GUTTER - 8, height / 2, colours.soft, "right");
      for (const fault of this.data.faults) {
        context.globalAlpha = 0.22;
        context.fillStyle = this.painter.faultColour(fault);
        context.fillRect(this.x(fault.times[0]), 0, Math.max(1, this.x(fault.times[3]) - this.x(fault.times[0])), height);
      }
      context.globalAlpha = 1;
      context.fillStyle = this.painter.gapHatch;
      const gaps = [...view.selection.gaps, ...this.data.headerGaps];
      for (const [from, to] of gaps) context.fillRect(this.x(from), 0, this.x(to) - this.x(from), height);
      this.bars(buckets, height);
      for (const violation of this.data.violations.filter(({ violates }) => violates)) {
        const current = violation === view.violation;
        context.globalAlpha = current || !view.violation ? 1 : 0.4;
        context.fillStyle = colours.bad;
        context.fillRect(this.x(violation.end) - 1, 0, current ? 2.5 : 1.5, height);
      }
      context.globalAlpha = 1;
      this.brush(view, height);
    }

    /** @param {number} buckets @param {number} height */
    bars(buckets, height) {
      const { context, colours } = this.painter;
      let highest = 1;
      for (let at = 0; at < buckets; at++) highest = Math.max(highest, this.density[0][at] + this.density[1][at] + this.density[2][at]);
      for (let at = 0; at < buckets; at++) {
        let y = height;
        for (const [outcome, name] of ["ok-edge", "fail-edge", "info-edge"].entries()) {
          const number = this.density[outcome][at];
          if (number === 0) continue;
          const tall = Math.max(1, (number / highest) * (height - 4));
          y -= tall;
          context.fillStyle = colours[name];
          context.fillRect(GUTTER + at * 2, y, 2, tall);
        }
      }
    }

    /** @param {View} view @param {number} height */
    brush(view, height) {
      const { context, colours, width } = this.painter;
      const left = this.x(view.axis.time(view.from));
      const right = Math.max(left + 3, this.x(view.axis.time(view.to)));
      context.globalAlpha = 0.6;
      context.fillStyle = colours.paper;
      context.fillRect(GUTTER, 0, left - GUTTER, height);
      context.fillRect(right, 0, width - right, height);
      context.globalAlpha = 1;
      context.strokeStyle = colours.select;
      context.lineWidth = 2;
      context.strokeRect(left, 1, right - left, height - 2);
      context.lineWidth = 1;
    }
  }

  return { Overview };
})();
