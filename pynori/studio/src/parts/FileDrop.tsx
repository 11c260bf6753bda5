// A place to drop files on, which also opens the browser's file chooser.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";

export function FileDrop({ onFiles, many, children }: { onFiles: (files: File[]) => void; many?: boolean; children: ComponentChildren }) {
  const [isOver, setOver] = useState(false);
  const take = (files?: FileList | null) => files?.length && onFiles([...files]);
  return (
    <label
      class={isOver ? "drop over" : "drop"} onDragLeave={() => setOver(false)}
      onDragOver={(event) => (event.preventDefault(), setOver(true))}
      onDrop={(event) => (event.preventDefault(), setOver(false), take(event.dataTransfer?.files))}
    >
      {children}
      <input type="file" multiple={many} onChange={({ currentTarget }) => (take(currentTarget.files), (currentTarget.value = ""))} />
    </label>
  );
}
