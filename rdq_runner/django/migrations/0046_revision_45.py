from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0045_revision_44"),)
    operations = (InstallSchema(45),)
