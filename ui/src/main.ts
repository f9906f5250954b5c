/** Entry point of the web UI. */
import { mount } from 'svelte';
import App from './App.svelte';
import './app.css';
import { followPrometheusLink } from './router.svelte';
import { applyTheme } from './session.svelte';

applyTheme();
followPrometheusLink();
mount(App, { target: document.body });
