/** Entry point of the web UI. */
import { mount } from 'svelte';
import App from './App.svelte';
import './app.css';
import { fromPrometheus } from './foreign-links';
import { readLocation } from './router.svelte';
import { applyTheme } from './session.svelte';
import { resumedRoute, watchSession } from './sign-in.svelte';

const search = new URLSearchParams(location.search);
const isPrometheusLink = search.has('g0.expr') || /\/(graph|query)$/.test(location.pathname);
const route = resumedRoute(search) || location.hash || (isPrometheusLink ? fromPrometheus(search) : '');
history.replaceState(null, '', new URL(`.${route}`, location.href));
readLocation();

applyTheme();
watchSession();
mount(App, { target: document.body });
