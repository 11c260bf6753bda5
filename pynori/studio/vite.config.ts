// Vite's build settings. File names have no content hash, because the server gives each file an ETag.

/** The map draws only outlines, and coarse ones. This leaves names and finer steps out of the atlas. */
function outlinesOnly(json: string, path: string): string | undefined {
  if (!path.includes("world-atlas")) return undefined;
  const { transform, arcs, objects } = JSON.parse(json);
  const step = 10; // units of the atlas, which are 0.0036 degrees wide
  const coarseArcs = arcs.map((arc: number[][]) => {
    const position = [0, 0];
    return arc.map((move) =>
      move.map((distance, axis) => {
        const before = Math.round(position[axis] / step);
        position[axis] += distance;
        return Math.round(position[axis] / step) - before;
      }),
    );
  });
  const geometries = objects.countries.geometries.map(({ type, arcs }: Record<string, unknown>) => ({ type, arcs }));
  return JSON.stringify({
    transform: { ...transform, scale: transform.scale.map((degrees: number) => degrees * step) },
    arcs: coarseArcs,
    objects: { countries: { geometries } },
  });
}

export default {
  base: "./",
  plugins: [{ name: "outlines-only", enforce: "pre", transform: outlinesOnly }],
  build: {
    license: { fileName: "licenses.txt" },
    modulePreload: { polyfill: false },
    cssCodeSplit: false,
    rolldownOptions: {
      output: { entryFileNames: "studio.js", chunkFileNames: "[name].js", assetFileNames: "studio[extname]" },
    },
  },
};
