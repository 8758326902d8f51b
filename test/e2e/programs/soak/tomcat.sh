# Three Tomcats with a JSP, under wrk.

serve() {
	export CATALINA_HOME=/usr/share/tomcat10 CATALINA_BASE=/tmp/tomcat JAVA_OPTS='-Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1'
	mkdir -p $CATALINA_BASE/{logs,temp,webapps/ROOT/WEB-INF}
	cp -r $CATALINA_HOME/skel/conf $CATALINA_BASE/
	echo '<web-app/>' >$CATALINA_BASE/webapps/ROOT/WEB-INF/web.xml
	echo '<%@ page session="false" %><% Thread.sleep(20); %>hello' >$CATALINA_BASE/webapps/ROOT/index.jsp
	exec $CATALINA_HOME/bin/catalina.sh run
}

load() {
	echo 'function delay() return 300 end' >/tmp/pace.lua
	wrk --threads 1 --connections 24 --duration $round --timeout 30 --script /tmp/pace.lua http://tomcat:8080/ | tee /tmp/report
	! grep -qE 'Socket errors|Non-2xx' /tmp/report
}

redeploy() { touch /tmp/tomcat/webapps/ROOT/WEB-INF/web.xml; }

dump_heap() { jcmd 1 GC.heap_dump -overwrite /tmp/heap; }
