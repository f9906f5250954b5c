# What the commands of docs/migrate/mimir.md have brought over.
saturnctl query instant 'count_over_time(up[1d])' --tenant payments | grep ' => 239 '
saturnctl query instant 'count_over_time(older[2d])' --tenant payments | grep ' => 1 '
saturnctl rules ls --tenant payments | grep shop
saturnctl dashboard ls --tenant payments | grep Web
saturnctl alerts silence ls --tenant payments | grep repair
saturnctl alerts config get --tenant payments | grep team.text
ls blocks/*/meta.json
