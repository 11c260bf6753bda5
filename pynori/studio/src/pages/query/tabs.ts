// The query tabs of one database, as one window of the browser sees them.
//
// Each tab is stored under a key of its own at every change, so windows never write over each other's lists. A tab
// without text is not stored.

/** Beyond this many tabs, opening a link closes the oldest tab into which nothing was typed. */
export const LINKED_TABS_MAX = 20;

export interface QueryText {
  query: string;
  parameters: string;
}

/** A tab, with the text that its editor holds. */
export interface Tab extends QueryText {
  /** Ids sort in the order in which the tabs were added. */
  id: string;
  /** What was last run in this tab. */
  ran?: QueryText;
  wasEdited?: boolean;
}

export type TabStorage = Pick<Storage, "length" | "key" | "getItem" | "setItem" | "removeItem">;

export const isSameText = (one: QueryText, other?: QueryText) =>
  one.query.trim() === other?.query.trim() && one.parameters.trim() === other.parameters.trim();

export const isBlank = (text: QueryText) => isSameText(text, { query: "", parameters: "" });

/** Tells whether a tab has text that is nowhere else, since only what is run gets into the history. */
export const hasUnrunText = (tab: Tab) => !isBlank(tab) && !isSameText(tab, tab.ran);

const isText = (value?: Partial<QueryText>) => typeof value?.query === "string" && typeof value.parameters === "string";

export class QueryTabs {
  all: Tab[] = [];
  selected!: Tab;
  /** The ids of the tabs whose last change the storage has refused. */
  private readonly unstored = new Set<string>();
  private readonly selectionKey: string;
  private readonly prefix: string;
  private lastAddedMs = 0;

  /** `storage` is a function because a browser that has it switched off throws at the mere access. */
  constructor(
    database: string,
    private readonly storage: () => TabStorage,
  ) {
    this.selectionKey = `pynori/query-tabs/${encodeURIComponent(database.toLowerCase())}`;
    this.prefix = `${this.selectionKey}/`;
    let selectedId: string | null = null;
    this.tryStorage((stored) => {
      const keys = Array.from({ length: stored.length }, (_, index) => stored.key(index) ?? "");
      this.all = keys.toSorted().flatMap((key) => this.read(key) ?? []);
      selectedId = stored.getItem(this.selectionKey);
    });
    this.selected = this.all.find((tab) => tab.id === selectedId) ?? this.all.at(-1) ?? this.append();
  }

  /** Tells whether leaving the page would lose text. The URL has what the selected tab has run. */
  get hasUnstoredText(): boolean {
    return this.all.some((tab) => this.unstored.has(tab.id) && (tab !== this.selected || hasUnrunText(tab)));
  }

  select(tab: Tab): void {
    this.selected = tab;
    this.tryStorage((stored) => stored.setItem(this.selectionKey, tab.id));
  }

  add(): void {
    this.select(this.append());
  }

  edit(changed: Partial<QueryText>): void {
    this.change(this.selected, { ...changed, wasEdited: true });
  }

  /** Notes that the text of the selected tab is run, and returns it. */
  run(): QueryText {
    const ran = { query: this.selected.query, parameters: this.selected.parameters };
    this.change(this.selected, { ran });
    return ran;
  }

  close(tab: Tab): void {
    const position = this.all.indexOf(tab);
    this.all.splice(position, 1);
    this.tryStorage((stored) => stored.removeItem(this.prefix + tab.id));
    if (tab === this.selected) this.select(this.all[position] ?? this.all.at(-1) ?? this.append());
  }

  /** Selects the tab for a URL. Only the page's own URLs have the `id` of a tab. Text that was never run stays. */
  open(linked: QueryText, id?: string): void {
    const named = this.all.find((tab) => tab.id === id);
    if (isBlank(linked)) {
      if (named) this.select(named);
      else if (id && !isBlank(this.selected)) this.add(); // the tab was blank, and so it was not stored
      return;
    }
    if (named && isSameText(linked, named.ran)) {
      this.select(named);
      return;
    }
    const reusable = named && !hasUnrunText(named) ? named : this.all.find((tab) => isSameText(tab, linked));
    this.select(reusable ?? (isBlank(this.selected) ? this.selected : this.append()));
    this.change(this.selected, { ...linked, ran: linked });
    if (reusable || this.all.length <= LINKED_TABS_MAX) return;
    const oldest = this.all.find((tab) => !tab.wasEdited && tab !== this.selected);
    if (oldest) this.close(oldest);
  }

  /** Takes in another window's change of a key. The text that this window shows stays, if need be as a new tab. */
  follow(key: string): void {
    if (!key.startsWith(this.prefix)) return;
    const theirs = this.read(key);
    const mine = this.all.find((tab) => this.prefix + tab.id === key);
    if (mine && (mine === this.selected || this.unstored.has(mine.id))) {
      if (theirs && isSameText(theirs, mine)) return;
      if (!theirs && !hasUnrunText(mine)) return;
      mine.id = this.newId();
      this.change(mine, {});
    } else {
      this.all = this.all.filter((tab) => tab !== mine);
    }
    if (theirs) this.all.push(theirs);
    this.all.sort((one, other) => (one.id < other.id ? -1 : 1));
  }

  private newId(): string {
    this.lastAddedMs = Math.max(Date.now(), this.lastAddedMs + 1);
    return this.lastAddedMs.toString(36) + Math.random().toString(36).slice(2, 6);
  }

  private append(): Tab {
    const tab = { id: this.newId(), query: "", parameters: "" };
    this.all.push(tab);
    return tab;
  }

  private change(tab: Tab, changed: Partial<Tab>): void {
    Object.assign(tab, changed);
    const { id, ...content } = tab;
    const isStored = this.tryStorage((stored) => {
      if (isBlank(tab)) stored.removeItem(this.prefix + id);
      else stored.setItem(this.prefix + id, JSON.stringify(content));
    });
    if (isStored || isBlank(tab)) this.unstored.delete(id);
    else this.unstored.add(id);
  }

  /** Returns the tab that is stored under a key, unless the key or its value is something else. */
  private read(key: string): Tab | undefined {
    if (!key.startsWith(this.prefix)) return undefined;
    try {
      const tab: Tab = { ...JSON.parse(this.storage().getItem(key) ?? "{}"), id: key.slice(this.prefix.length) };
      return isText(tab) && (!tab.ran || isText(tab.ran)) ? tab : undefined;
    } catch {
      return undefined;
    }
  }

  /** Returns false if the storage is full or switched off. */
  private tryStorage(use: (storage: TabStorage) => void): boolean {
    try {
      use(this.storage());
      return true;
    } catch {
      return false;
    }
  }
}
