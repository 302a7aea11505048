// One person at a browser. Controls are found by the role and name that a screen reader announces.

import { expect, type Locator, type Page } from "@playwright/test";

export interface TestFile {
  name: string;
  mimeType: string;
  buffer: Buffer;
}

export class User {
  constructor(readonly page: Page) {}

  get composer(): Locator {
    return this.page.getByRole("textbox", { name: "Message", exact: true });
  }

  get timeline(): Locator {
    return this.page.getByRole("group", { name: "Messages" });
  }

  /** The texts of the messages in the timeline, oldest first. */
  get texts(): Locator {
    return this.timeline.locator("article .text");
  }

  get dialog(): Locator {
    return this.page.getByRole("dialog");
  }

  get header(): Locator {
    return this.page.locator(".chat .pane-header");
  }

  get offlineBanner(): Locator {
    return this.page.getByRole("status").filter({ hasText: "Offline" });
  }

  button(name: string | RegExp): Locator {
    return this.page.getByRole("button", { name, exact: true });
  }

  chatRow(title: string): Locator {
    return this.page.getByRole("link").filter({ has: this.page.getByText(title, { exact: true }) });
  }

  message(text: string): Locator {
    return this.timeline
      .getByRole("article")
      .filter({ has: this.page.locator(".text").getByText(text, { exact: true }) });
  }

  /** The delivery mark of one of the user's own messages. */
  mark(text: string): Locator {
    return this.message(text).locator(".meta").getByRole("img");
  }

  list(name: string | RegExp): Locator {
    return this.page.getByRole("list", { name, exact: true }).getByRole("listitem");
  }

  async signIn(name: string, password = `${name}-demo`): Promise<void> {
    await this.page.getByLabel("Username").fill(name);
    await this.page.getByLabel("Password").fill(password);
    await this.page.getByLabel("Password").press("Enter");
  }

  /** Opens the same address in another tab of the same browser. */
  async duplicateTab(): Promise<User> {
    const page = await this.page.context().newPage();
    await page.goto(this.page.url());
    return new User(page);
  }

  /** Whether the browser would ask before it closes or reloads the page. */
  asksBeforeClosing(): Promise<boolean> {
    return this.page.evaluate(() => !dispatchEvent(new Event("beforeunload", { cancelable: true })));
  }

  /** Lists the keys of the app's database that start with `prefix`. */
  listStored(prefix: string): Promise<IDBValidKey[]> {
    return this.page.evaluate(async (prefix) => {
      const settle = <T>(request: IDBRequest<T>) =>
        new Promise<T>((resolve) => (request.onsuccess = () => resolve(request.result)));
      const database = await settle(indexedDB.open("skein"));
      const entries = database.transaction("entries").objectStore("entries");
      return settle(entries.getAllKeys(IDBKeyRange.bound(prefix, `${prefix}~`))).finally(() => database.close());
    }, prefix);
  }

  /** A headless browser keeps every page focused, so this tells the page otherwise. */
  async setFocused(focused: boolean): Promise<void> {
    await this.page.evaluate((focused) => {
      document.hasFocus = () => focused;
      dispatchEvent(new Event(focused ? "focus" : "blur"));
    }, focused);
  }

  async goOffline(): Promise<void> {
    await this.page.context().setOffline(true);
    await expect(this.offlineBanner).toBeVisible();
  }

  async openTab(name: "Chats" | "Contacts" | "Settings"): Promise<void> {
    await this.page.getByRole("navigation").getByRole("button", { name }).click();
  }

  async openChat(title: string): Promise<void> {
    await this.chatRow(title).click();
    await expect(this.header.getByRole("heading")).toHaveText(title);
  }

  async startChat(name: string): Promise<void> {
    await this.button("New chat").click();
    await this.submitDialog("Start chat", { Username: name });
    await expect(this.header.getByRole("heading")).toHaveText(name);
  }

  async send(text: string): Promise<void> {
    await this.composer.fill(text);
    await this.composer.press("Enter");
    await expect(this.composer).toHaveValue("");
  }

  async chooseFiles(button: string, ...files: TestFile[]): Promise<void> {
    const [chooser] = await Promise.all([this.page.waitForEvent("filechooser"), this.button(button).click()]);
    await chooser.setFiles(files);
  }

  async sendFile(file: TestFile, caption = ""): Promise<void> {
    await this.chooseFiles("Attach files", file);
    await this.submitDialog("Send", { Caption: caption });
  }

  async actOnMessage(text: string, action: string): Promise<void> {
    await this.message(text).getByRole("button", { name: "Message actions" }).click();
    await this.page.getByRole("menuitem", { name: action, exact: true }).click();
  }

  async actOnPerson(name: string, action: string): Promise<void> {
    await this.button(`Actions for ${name}`).click();
    await this.page.getByRole("menuitem", { name: action }).click();
  }

  /** Fills the open dialog's fields by their labels, submits it, and waits until it has succeeded. */
  async submitDialog(button: string, fields: Record<string, string> = {}): Promise<void> {
    for (const [label, value] of Object.entries(fields)) await this.dialog.getByLabel(label).fill(value);
    await this.dialog.getByRole("button", { name: button, exact: true }).click();
    await expect(this.dialog).toBeHidden();
  }

  /** Draws a landscape, as a stand-in for a photo. */
  async drawPicture(name: string): Promise<TestFile> {
    const url = await this.page.evaluate(() => {
      const canvas = Object.assign(document.createElement("canvas"), { width: 900, height: 600 });
      const pen = canvas.getContext("2d")!;
      const fill = (colour: string | CanvasGradient, path: string) => {
        pen.fillStyle = colour;
        pen.fill(new Path2D(path));
      };
      const sky = pen.createLinearGradient(0, 0, 0, 450);
      ["#6d7fe0", "#f2a6b3", "#ffe0a8"].forEach((colour, index) => sky.addColorStop(index / 2, colour));
      fill(sky, "M0 0H900V600H0Z");
      fill("#fff6dc", "M520 300a60 60 0 1 0 120 0a60 60 0 1 0-120 0");
      fill("#8a7cc0", "M0 380L170 220L300 340L390 280L560 420L760 270L900 370V600H0Z");
      fill("#55569c", "M0 470L240 360L450 470L640 400L900 490V600H0Z");
      fill("#2c3263", "M0 540Q250 470 480 540T900 520V600H0Z");
      return canvas.toDataURL();
    });
    return { name, mimeType: "image/png", buffer: Buffer.from(url.split(",")[1]!, "base64") };
  }
}
