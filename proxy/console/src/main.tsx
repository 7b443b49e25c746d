// Starts the console.
import "./style/index.css";
import { render } from "preact";
import { App } from "./frame/App";
import { continueSingleSignOn } from "./frame/singleSignOn";

continueSingleSignOn().then(() => render(<App />, document.getElementById("app") as HTMLElement));
