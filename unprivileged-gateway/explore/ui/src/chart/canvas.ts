// A canvas that is sized in device pixels and is redrawn when its size or the theme changes.
import type { PageLifecycle } from '../page_lifecycle';
import { themeChanged, token } from '../theme';

export interface Canvas {
  readonly el: HTMLCanvasElement;
  readonly width: number;
  readonly height: number;
  redraw(): void;
}

export type Draw = (g: CanvasRenderingContext2D, width: number, height: number) => void;

/** `label` is the text alternative for screen readers. Without one the canvas is decoration. */
export function canvas(el: HTMLCanvasElement, scope: PageLifecycle, draw: Draw, label?: string): Canvas {
  const g = el.getContext('2d');
  let width = 0;
  let height = 0;
  let ratio = 1;
  const redraw = () => {
    if (!g || !width || !el.isConnected) return;
    g.setTransform(ratio, 0, 0, ratio, 0, 0);
    g.clearRect(0, 0, width, height);
    draw(g, width, height);
  };
  const measure = () => {
    const box = el.getBoundingClientRect();
    ratio = devicePixelRatio || 1;
    width = box.width;
    height = box.height;
    if (!width) return;
    el.width = Math.round(width * ratio);
    el.height = Math.round(height * ratio);
    redraw();
  };
  const observer = new ResizeObserver(measure);
  observer.observe(el);
  scope.add(() => observer.disconnect());
  scope.add(themeChanged.on(redraw));
  if (label) {
    el.setAttribute('role', 'img');
    el.setAttribute('aria-label', label);
  } else el.setAttribute('aria-hidden', 'true');
  return {
    el,
    get width() {
      return width;
    },
    get height() {
      return height;
    },
    redraw,
  };
}

export const SMALL_PX = 10.5;

/** Sets the font and the anchor of the texts that follow. */
export function setText(
  g: CanvasRenderingContext2D,
  align: CanvasTextAlign,
  baseline: CanvasTextBaseline = 'middle',
  px = SMALL_PX,
): void {
  g.font = `${px}px ${token('--ui')}`;
  g.textAlign = align;
  g.textBaseline = baseline;
}

/** Draws a straight line in the colour of a CSS token. */
export function rule(g: CanvasRenderingContext2D, color: string, x0: number, y0: number, x1: number, y1: number): void {
  g.strokeStyle = token(color);
  g.beginPath();
  g.moveTo(x0, y0);
  g.lineTo(x1, y1);
  g.stroke();
}
