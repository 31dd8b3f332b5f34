# /etc/cron.d/shop: crontab entries for the shop package
SHELL=/bin/sh
MAILTO=""

# m h dom mon dow user	command
17 *	* * *	USER	cd / && report hourly "$PWD"
25 6	* * 7	USER	test -x /usr/sbin/no-anacron || ( cd / && report weekly )
09,39 * * * *  USER   [ -d / ] && if [ ! -d /no/systemd ]; then report sessions; fi
57 0 * * 0 USER if [ $(date +\%d) -le 31 ]; then report raid; fi
0 */12 * * * USER test -d / -a \! -d /no/systemd && MODE=1 report renew -q
@daily USER umask 027; report "$(umask)" >/dev/null 2>&1
