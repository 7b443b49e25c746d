// Starts the console.
import "./style/index.css";
import { render } from "preact";
import { App } from "./frame/App";
import { finishSingleSignOn } from "./frame/singleSignOn";

finishSingleSignOn().then(() => render(<App />, document.getElementById("app") as HTMLElement));
