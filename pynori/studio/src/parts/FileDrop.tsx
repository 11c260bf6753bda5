// Opens the browser's file chooser, and takes the files that are dropped anywhere on the page.
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";

interface Props {
  onFiles: (files: File[]) => void;
  many?: boolean;
  isSmall?: boolean;
  children: ComponentChildren;
}

export function FileDrop({ onFiles, many, isSmall, children }: Props) {
  const [isOver, setOver] = useState(false);
  const take = (files?: FileList | null) => files?.length && onFiles([...files]);
  useLayoutEffect(() => {
    function onDrag(event: DragEvent) {
      if (!event.dataTransfer?.types.includes("Files")) return;
      event.preventDefault(); // or the browser leaves the page for the file
      setOver(event.type === "dragover");
      if (event.type === "drop") take(event.dataTransfer.files);
    }
    const controller = new AbortController();
    for (const type of ["dragover", "dragleave", "drop"] as const)
      addEventListener(type, onDrag, { signal: controller.signal });
    return () => controller.abort();
  });
  return (
    <label class={`drop ${isOver ? "over" : ""} ${isSmall ? "small" : ""}`}>
      {children}
      <input
        type="file"
        multiple={many}
        onChange={({ currentTarget }) => {
          take(currentTarget.files);
          currentTarget.value = "";
        }}
      />
    </label>
  );
}
