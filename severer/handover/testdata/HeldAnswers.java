import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import org.apache.catalina.startup.Tomcat;
import org.apache.coyote.http2.Http2Protocol;

/** Serves cleartext HTTP/2 on port 80. Each answer waits for one byte of the standard input. */
public class HeldAnswers extends HttpServlet {
    public static void main(String[] arguments) throws Exception {
        var tomcat = new Tomcat();
        tomcat.setSilent(true);
        tomcat.setBaseDir(arguments[0]);
        tomcat.setPort(80);
        tomcat.getConnector().addUpgradeProtocol(new Http2Protocol());
        Tomcat.addServlet(tomcat.addContext("", null), "answers", new HeldAnswers()).addMapping("/");
        tomcat.start();
        System.out.println("ready");
        tomcat.getServer().await();
    }

    @Override
    protected void service(HttpServletRequest request, HttpServletResponse response) throws IOException {
        System.out.println("running");
        System.in.read();
        response.getWriter().print("answer");
    }
}
