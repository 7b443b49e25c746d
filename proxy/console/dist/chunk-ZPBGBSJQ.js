import{A as s,E as e}from"./chunk-XDMOAFPK.js";var o=t=>`'${t.replaceAll("'","''")}'`;function n(t,r){return`SELECT stored_ms, ${t==="topic"?"tag, keys, text":"type, source, subject, data"}
FROM ${t}(${o(s(r))})
ORDER BY stored_ms DESC LIMIT 100`}var m=(t,r)=>e(["sql"],{q:n(t,r)});export{o as a,n as b,m as c};
